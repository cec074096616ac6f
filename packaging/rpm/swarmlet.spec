# The binary is static and stripped, and may be for another processor: rpmbuild must not process it.
%global __os_install_post %{nil}
%global _build_id_links none
%global _binary_payload w6.xzdio

Name: swarmlet
Version: %{program_version}
Release: 1
Summary: Runs containers on a group of Linux hosts and balances connections to them
License: Apache-2.0
AutoReqProv: no
Suggests: docker

%description
swarmlet starts containers on the hosts of a cluster, and starts the
containers of a failed host on other hosts.

%install
cd "%{repository}"
install -D -m 755 "%{binary}" %{buildroot}/usr/bin/swarmlet
install -D -m 644 -t %{buildroot}/usr/lib/systemd/system packaging/swarmlet.service
install -D -m 644 -t %{buildroot}/usr/lib/systemd/system/swarmlet-lb-.service.d packaging/swarmlet-lb.conf
install -D -m 644 -t %{buildroot}/etc/swarmlet packaging/swarmlet.env
install -D -m 644 -t %{buildroot}/usr/share/doc/swarmlet README.md CHANGELOG.md SECURITY.md LICENSE
for folder in docs docs/guides docs/reference; do
	install -D -m 644 -t %{buildroot}/usr/share/doc/swarmlet/$folder $folder/*.md
done
packaging/man/install %{buildroot}

%files
/usr/bin/swarmlet
/usr/lib/systemd/system/swarmlet.service
/usr/lib/systemd/system/swarmlet-lb-.service.d
%dir /etc/swarmlet
%config(noreplace) /etc/swarmlet/swarmlet.env
%doc /usr/share/doc/swarmlet
%doc /usr/share/man/man1/swarmlet*.1.gz

%post
# $1 is the number of installed versions: 1 at the first installation, 2 during an upgrade.
if [ "$1" = 1 ] && command -v systemctl >/dev/null; then
	systemctl --quiet enable swarmlet.service
fi
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
	# An upgrade restarts only the daemon. Tasks and the balancer continue.
	if [ "$1" = 1 ] || systemctl --quiet is-active swarmlet.service; then
		systemctl restart swarmlet.service
	fi
fi

%preun
# A removal stops the balancer and the tasks, because nothing would manage them. The node's state stays.
if [ "$1" = 0 ]; then
	[ ! -d /run/systemd/system ] || systemctl stop swarmlet.service
	! command -v systemctl >/dev/null || systemctl --quiet disable swarmlet.service
	# If this fails, for example because the engine hangs, the package must still be removable.
	/usr/bin/swarmlet halt || echo "swarmlet: not all tasks of this node could be stopped" >&2
fi

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload
