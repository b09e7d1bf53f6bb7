package config

import "testing"

func TestKafkaAdvertiseNeedsAHostThatClientsCanReach(t *testing.T) {
	for address, valid := range map[string]bool{"": true, "a:9092": true, "[::1]:9092": true, "a": false, "a:0": false, "0.0.0.0:9092": false, "[::]:9092": false, "SSL://a:9092": false} {
		if err := readKafkaAdvertise(new(Config), address); (err == nil) != valid {
			t.Errorf("%q: %v", address, err)
		}
	}
}
