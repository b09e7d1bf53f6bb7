#!/bin/sh
# Stands for the script in ZooKeeper's image, with Debian's build.
[ "$1" = start-foreground ] || exit 2
exec java "-Xmx${ZK_SERVER_HEAP}m" -XX:+UseSerialGC -XX:TieredStopAtLevel=1 $JVMFLAGS -cp /usr/share/java/zookeeper.jar \
	org.apache.zookeeper.server.quorum.QuorumPeerMain "$2"
