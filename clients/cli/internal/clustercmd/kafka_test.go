package clustercmd

import (
	"fmt"
	"testing"
)

func TestKafkaPortsFollowNonDefaultPorts(t *testing.T) {
	usual, other := plan{Brokers: 3, Port: portDefault, Kafka: true}, plan{Brokers: 3, Port: 20000, Kafka: true, OnEtcd: true}
	if got := fmt.Sprint(usual.kafka(3), " ", other.kafka(1), " ", other.ports()); got != "127.0.0.1:9094 127.0.0.1:20008 11" {
		t.Error(got)
	}
}
