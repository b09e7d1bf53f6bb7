package config

import (
	"fmt"
	"time"
)

const (
	// silenceTimeoutMin outlasts a pause of one second that begins just before a heartbeat is due.
	silenceTimeoutMin = 1500 * time.Millisecond
	// silenceTimeoutAuto stands for auto until the session timeout is known.
	silenceTimeoutAuto time.Duration = -1
)

func silenceKey() key {
	return key{"cluster.silence_timeout", auto, "", "Time without any data from another broker, after which its partitions fail over although its session " +
		"has not expired. With auto, it is a third of cluster.session, but at least 1.5 seconds. With off, this broker waits for the session to expire.",
		silenceTimeout()}
}

func silenceTimeout() kind {
	timeout := span(func(c *Config) *time.Duration { return &c.Cluster.SilenceTimeout }, silenceTimeoutMin, time.Minute)
	return parsed("auto, off, or "+timeout.bounds, func(c *Config, s string) error {
		switch s {
		case auto:
			c.Cluster.SilenceTimeout = silenceTimeoutAuto
		case "off", "false":
			c.Cluster.SilenceTimeout = 0
		default:
			if err := timeout.set(c, s); err != nil {
				return fmt.Errorf("%w; or write auto or off", err)
			}
		}
		return nil
	})
}

func (c *Cluster) applySilenceTimeout() {
	if c.SilenceTimeout == silenceTimeoutAuto {
		c.SilenceTimeout = max(c.Session/3, silenceTimeoutMin)
	}
}
