"""Fake `systemctl` and `loginctl` programs that run a node from its unit, without the real systemd."""

from pathlib import Path

_SYSTEMCTL = """#!/bin/sh
# XDG_CONFIG_HOME records the arguments (`calls`), and each unit's process ID (`pid`) and output (`ready`, `log`).
cd "$XDG_CONFIG_HOME"
echo "$*" >> calls
units=$DFS_SYSTEM_ROOT/etc/systemd/system
[ "$1" = --user ] && shift && units=systemd/user
runs() {  # a service stays a zombie if pytest has adopted it, which happens during a request to the fork server
    [ -e pid.$1 ] && kill -0 $(cat pid.$1) 2> /dev/null &&
        [ "$(grep -csE '^(State:.Z|Threads:.1$)' /proc/$(cat pid.$1)/status)" != 2 ]
}
end() {
    [ -e pid.$1 ] && kill $(cat pid.$1) && while runs $1; do sleep 0.1; done
    rm -f pid.$1
}
trap '' HUP  # a service outlives the terminal from which it was started
case $1 in
restart)
    end $2
    eval "exec $(sed -n 's/^ExecStart=//p' $units/$2)" > ready.$2 2> log.$2 < /dev/null &
    echo $! > pid.$2 ;;
start)  # as if `service install` had been run with no options
    : > ready.$2.service  # now, or a test could read the line of the last start
    dfs-core node > ready.$2.service 2>> log.$2.service < /dev/null &
    echo $! > pid.$2.service ;;
stop)
    end ${2%.service}.service ;;
enable)
    mkdir -p $units/default.target.wants && ln -sf ../$2 $units/default.target.wants ;;
disable)
    rm -f $units/default.target.wants/$3
    end $3 ;;
show)
    runs $2 && echo "ActiveState=active" || echo "ActiveState=inactive"
    echo "UnitFileState=enabled"; echo "ExecMainStatus=0" ;;
esac
"""


def install_systemd(folder: Path) -> None:
    """Write `systemctl` and `loginctl` to `folder`, which the caller puts on PATH."""
    for name, script in (("systemctl", _SYSTEMCTL), ("loginctl", "#!/bin/sh\necho yes\n")):
        (folder / name).write_text(script)
        (folder / name).chmod(0o755)
