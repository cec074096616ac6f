# shellcheck shell=sh disable=SC2154 # The manager sets `settings`.
# Follows postgres.sh, in the empty server for a dump. `settings` has the lines of `extension_settings` in that dump.
#
# An extension such as pg_cron loads only into a server that has started with its library and its settings. If this one
# lacks any of them, it gets them, and the script prints `restart`. Otherwise it prints `ready`.
export PGDATABASE=template1

library_names() {
    sed 's/#.*//; s/^[^=]*=//' | tr -c 'A-Za-z0-9_-' ' '
}

loaded=$(sql -c 'SHOW shared_preload_libraries' | library_names)
wanted=$(printf '%s\n' "$settings" | sed -n '/^shared_preload_libraries/h; $ { x; p; }' | library_names)
# The command line outranks the files, so the service has chosen its libraries.
[ "$(sql -c "SELECT source FROM pg_settings WHERE name = 'shared_preload_libraries'")" != 'command line' ] || wanted=
directory=$(sql -c "SELECT setting FROM pg_config WHERE name = 'PKGLIBDIR'")
libraries='' is_lacking=''
for name in $wanted $loaded; do
    case ,$libraries, in *",$name,"*) continue ;; esac
    # A server with an unknown library would not start.
    [ -e "$directory/$name.so" ] || continue
    libraries=${libraries:+$libraries,}$name
    case " $loaded " in *" $name "*) ;; *) is_lacking=1 ;; esac
done

# Other settings with a dot belong to the application, which may be another one here.
lacking=$(
    present=$(extension_settings)
    [ -z "$is_lacking" ] || echo "shared_preload_libraries = '$libraries'"
    printf '%s\n' "$settings" | while IFS= read -r line; do
        case $libraries in *"${line%%.*}"*) ;; *) continue ;; esac
        case $present in *"$line"*) ;; *) printf '%s\n' "$line" ;; esac
    done
)
[ -n "$lacking" ] || { echo ready && exit; }
printf '%s\n' "$lacking" >>"$(sql -c 'SHOW data_directory')/postgresql.auto.conf"
echo restart
