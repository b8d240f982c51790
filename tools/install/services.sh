# How the Debian package and the tarball set up and find the services. Their scripts source this file.
# shellcheck shell=sh

# Prints the enabled units that match a pattern. This also works while systemd is not running.
enabled_units() {
    # shellcheck disable=SC2231 # The argument is a pattern.
    for link in /etc/systemd/system/*.wants/$1; do
        [ ! -L "$link" ] || echo "${link##*/}"
    done | sort -u
}

other_server_is_enabled() {
    [ -n "$(enabled_units 'redis-server*.service')$(enabled_units 'valkey-server*.service')" ] ||
        [ -n "$(enabled_units redis.service)$(enabled_units redis6.service)$(enabled_units valkey.service)" ]
}

port_6379_is_in_use() {
    grep -qsE '^ *[0-9]+: [0-9A-F]+:18EB [0-9A-F:]+ 0A ' /proc/net/tcp /proc/net/tcp6
}

# An empty server without a password must not take the port of another server at the next boot.
may_enable_server() {
    other_server_is_enabled || port_6379_is_in_use || return 0
    echo "ouro: ouro-server.service is not enabled, because Redis, Valkey or another server on port 6379 is set up here."
    echo "ouro: see 'Migrating from Redis' in migrate.md, which is in /usr/share/doc/ouro/docs."
    return 1
}

# Also finds a Redis or Valkey unit that a drop-in has switched to Ouro.
running_units() {
    systemctl list-units --state=active,activating --plain --no-legend 'ouro-*.service' 'redis*.service' 'valkey*.service' |
        while read -r unit _; do
            case $(systemctl show --property=ExecStart --value "$unit") in
            *"path=/usr/bin/ouro-server "* | *"=/usr/bin/ouro-slots serve "* | *"=/usr/bin/ouro-slots archive "*) echo "$unit" ;;
            esac
        done
}

create_service_files() {
    /usr/share/ouro/create-config /usr/share/ouro /etc/ouro
    # CONFIG REWRITE and Sentinel replace their files. Links are not followed: they may point to the files of Redis.
    chown -h ouro:ouro /etc/ouro /etc/ouro/*.conf
    chmod 0750 /etc/ouro
    install -d -m 0750 -o ouro -g ouro /var/lib/ouro
}

# Such a service keeps running after a removal, because its data may need converting before Redis can load it.
warn_of_switched_units() {
    grep -ls '^ExecStart=/usr/bin/ouro-server' /etc/systemd/system/*.service /etc/systemd/system/*.service.d/*.conf |
        while read -r file; do
            echo "ouro: WARNING: $file runs /usr/bin/ouro-server, so that service will not start again." >&2
            echo "ouro: reinstall Ouro and follow 'Switching back to Redis' in its migrate.md." >&2
        done
}
