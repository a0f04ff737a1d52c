# Apache Kafka from $KAFKA_HOME: a cluster with the interface of servers.sh. Each node is a broker and a KRaft controller.
# shellcheck shell=bash disable=SC2154

readonly kafka_port=27800

kafka_needs() {
    [[ -n ${KAFKA_HOME:-} && -x $KAFKA_HOME/bin/kafka-server-start.sh ]] || echo "Apache Kafka in KAFKA_HOME"
    command -v "${JAVA_HOME:+$JAVA_HOME/bin/}java" >/dev/null || echo java
}

# The broker's jar is kafka_SCALA-VERSION.jar.
kafka_version() { compgen -G "$KAFKA_HOME/libs/kafka_*[0-9].jar" | sed 's/.*kafka_[^-]*-//; s/\.jar$//; q'; }

kafka_nodes() { echo "127.0.0.1:$((kafka_port + 1)),127.0.0.1:$((kafka_port + 2)),127.0.0.1:$((kafka_port + 3))"; }

# The nodes sync every write if $kafka_sync is set.
kafka_start() {
    local i dir=$scratch/kafka
    for i in 1 2 3; do
        kafka_settings "$i" >"$dir/n$i.properties"
        LOG_DIR=$dir/log$i KAFKA_JMX_OPTS=' ' JMX_PORT='' "$KAFKA_HOME/bin/kafka-storage.sh" format \
            --cluster-id cXVvcmF0ZS1iZW5jaC0wMQ --config "$dir/n$i.properties" >>"$dir/n1.out" 2>&1 || return
    done
    # By default the JVM opens a port for JMX on every interface.
    for i in 1 2 3; do
        LOG_DIR=$dir/log$i KAFKA_JMX_OPTS=' ' JMX_PORT='' \
            spawn kafka "$i" "$KAFKA_HOME/bin/kafka-server-start.sh" "$dir/n$i.properties"
    done
    for i in 1 2 3; do
        wait_for 120 port_is_open $((kafka_port + i)) || return
    done
}

kafka_settings() {
    cat <<END
node.id=$1
process.roles=broker,controller
listeners=PLAINTEXT://127.0.0.1:$((kafka_port + $1)),CONTROLLER://127.0.0.1:$((kafka_port + 10 + $1))
advertised.listeners=PLAINTEXT://127.0.0.1:$((kafka_port + $1))
controller.listener.names=CONTROLLER
controller.quorum.voters=1@127.0.0.1:$((kafka_port + 11)),2@127.0.0.1:$((kafka_port + 12)),3@127.0.0.1:$((kafka_port + 13))
log.dirs=$scratch/kafka/n$1
default.replication.factor=3
min.insync.replicas=2
${kafka_sync:+log.flush.interval.messages=1}
END
}

# An orderly shutdown would wait for the controllers, which are ending too.
kafka_stop() {
    local file
    for file in "$scratch"/kafka/*.pid; do
        [[ ! -f $file ]] || kill -KILL "$(<"$file")" 2>/dev/null
    done
    stop kafka
}
