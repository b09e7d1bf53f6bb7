package config

import (
	"slices"
	"strings"
	"testing"
)

func TestKafkaAdvertiseNeedsAHostThatClientsCanReach(t *testing.T) {
	for address, valid := range map[string]bool{
		"": true, "a:9092": true, "[::1]:9092": true, "a": false, "a:0": false,
		"0.0.0.0:9092": false, "[::]:9092": false, "SSL://a:9092": false,
	} {
		if err := checkAdvertise(address); (err == nil) != valid {
			t.Errorf("%q: %v", address, err)
		}
	}
}

func TestKafkaTakesListsAndCommas(t *testing.T) {
	for _, file := range []string{"kafka: {listen: [':1', ':2'], advertise: ['', 'b:2']}", "kafka: {listen: ':1, :2', advertise: ',b:2'}"} {
		c, err := load(t, file, nil, nil)
		if err != nil || !slices.Equal(c.Kafka.Listen, []string{":1", ":2"}) || !slices.Equal(c.Kafka.Advertise, []string{"", "b:2"}) {
			t.Errorf("%s: %+v, %v", file, c.Kafka, err)
		}
	}
}

func TestKafkaRefusesBadLists(t *testing.T) {
	for keys, want := range map[string]string{
		"listen: ':1,:2', advertise: 'a:1'":     "have 2 and 1 addresses",
		"listen: ':1,:2', advertise: 'A:1,a:1'": "has a:1 twice",
		"listen: ':1', advertise: 'a:1,b:2'":    "have 1 and 2 addresses",
		"listen: 'IN://:1,OUT://:2'":            "such as :1,:2",
		"advertise: ['IN://a:1', 'OUT://b:2']":  "such as a:1,b:2",
		"listen: ':1,:1'":                       "the same address",
		"listen: ':1,'":                         "is not an address",
		"listen: [9092]":                        "not a HOST:PORT",
		"listen: ':1,:2,:3,:4,:5,:6,:7,:8,:9'":  "at most 8",
	} {
		if _, err := load(t, "kafka: {"+keys+"}", nil, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", keys, err, want)
		}
	}
}

func TestReplicaSelectorIsRefusedByName(t *testing.T) {
	for _, file := range []string{"replica.selector.class: a.B", "replica: {selector: {class: a.B}}"} {
		if _, err := load(t, file, nil, nil); err == nil || !strings.Contains(err.Error(), "set kafka.follower_fetch") {
			t.Errorf("%s: %v", file, err)
		}
	}
}
