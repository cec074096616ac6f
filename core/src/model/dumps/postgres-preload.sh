# shellcheck shell=sh disable=SC2154 # The manager sets `settings`.
# Follows postgres.sh, in the empty server for a dump. `settings` has the lines of `extension_settings` in that dump.
#
# An extension such as pg_cron loads only into a server that has started with its library. If this one has not, it gets
# the settings, and the script prints `restart`.
export PGDATABASE=template1

library_names() {
    sed 's/#.*//; s/^[^=]*=//' | tr -c 'A-Za-z0-9_-' ' '
}

loaded=$(sql -c 'SHOW shared_preload_libraries' | library_names)
directory=$(sql -c "SELECT setting FROM pg_config WHERE name = 'PKGLIBDIR'")
libraries='' is_lacking=''
# A server with an unknown library would not start.
for name in $(printf '%s\n' "$settings" | sed -n '/^shared_preload_libraries/h; $ { x; p; }' | library_names) $loaded; do
    case ,$libraries, in *",$name,"*) continue ;; esac
    [ -e "$directory/$name.so" ] || continue
    libraries=${libraries:+$libraries,}$name
    case " $loaded " in *" $name "*) ;; *) is_lacking=1 ;; esac
done
[ -n "$is_lacking" ] || exit 0

# The command line outranks the files, so the service has chosen its libraries.
[ "$(sql -c "SELECT source FROM pg_settings WHERE name = 'shared_preload_libraries'")" != 'command line' ] || exit 0
file=$(sql -c 'SHOW data_directory')/postgresql.auto.conf
printf '%s\n' "$settings" | sed '/^shared_preload_libraries/d' >>"$file"
echo "shared_preload_libraries = '$libraries'" >>"$file"
echo restart
