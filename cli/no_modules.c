// Keeps the static program from loading modules of the host's C library. `build.rs` passes this file to the linker.
//
// Even a static glibc loads the modules that /etc/nsswitch.conf names, and those for character sets and international
// host names. They belong to another glibc, and crash the program. A lint cannot prevent that, because the standard
// library and other crates call `getpwuid_r` and `getaddrinfo`. This is C because Rust would need `unsafe`.

#include <nss.h>
#include <stddef.h>

#if !__GLIBC_PREREQ(2, 34)
#error "swarmlet needs glibc 2.34 or later to build: older versions need modules even for /etc/passwd and DNS"
#endif

// Replaces the one function through which glibc loads code. Its callers treat a module as not installed.
void *__wrap__dl_open(void) {
    return NULL;
}

// These sources are built into glibc. The host's choice may lack them, as `passwd: compat` does.
__attribute__((constructor)) static void use_built_in_sources(void) {
    __nss_configure_lookup("passwd", "files");
    __nss_configure_lookup("group", "files");
    __nss_configure_lookup("hosts", "files dns");
}
