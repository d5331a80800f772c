#!/bin/sh
# Fails unless the release's pods match the cluster's nodes. Each argument is a data or API pod, as KIND/ID/HOST.
# An API node may lack a pod, because it must stop before it can be removed.
set -eu

shown=$(twofold show)
case $shown in
    *" is leader in term "*) ;;
    *) echo "cannot check the nodes: the cluster has no management leader"; exit 1 ;;
esac

status=0
members=
while read -r name id kind group rest; do
    [ "$kind" = data ] || [ "$kind" = api ] || continue
    host=${rest%:*}
    node=$kind/$id/${host##* }
    members="$members $node"
    case " $* " in *" $node "*) continue ;; esac
    if [ "$kind" = data ]; then
        echo "$name (${node##*/}) would have no pod; keep its group in data.groups, or first run: twofold group remove $group"
        status=1
    fi
done <<END
$shown
END

for pod; do
    case "$members " in *" $pod "*) continue ;; esac
    host=${pod##*/}
    id=${pod#*/}
    id=${id%/*}
    case $pod in
        data/*) echo "data node $id=$host is not in the cluster; first add it and its buddies with: twofold group add" ;;
        *) echo "API node $id is not in the cluster; first run: twofold node add api --id $id --host $host" ;;
    esac
    status=1
done
exit $status
