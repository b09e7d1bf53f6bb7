package config

// Kafka holds the addresses for Kafka's protocol.
type Kafka struct {
	Listen    string // empty: it is not offered
	Advertise string // empty: see the key
}

func kafkaKeys() []key {
	return []key{
		{"kafka.listen", "", "kafka", "Address for Kafka's clients, such as 127.0.0.1:9092. Empty: there is none. In a cluster, every broker needs one.",
			socket(func(c *Config) *string { return &c.Kafka.Listen }, true)},
		{"kafka.advertise", "", "", "Address to which Kafka's clients are sent for this broker. Empty: the port of kafka.listen, at the host of advertise if it listens on all addresses.",
			advertised(func(c *Config) *string { return &c.Kafka.Advertise })},
	}
}
