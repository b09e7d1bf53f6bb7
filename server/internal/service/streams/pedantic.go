package streams

// This file has the checks of pedantic requests, which fail instead of having their values changed by a default. They
// run before setDefaults.

func pedanticFault(text string) *Fault { return newFault(400, codePedantic, "pedantic mode: "+text) }

// CheckPedantic refuses the configuration of a pedantic request as nats-server does.
func (c *StreamConfig) CheckPedantic() *Fault {
	switch {
	case c.MaxMsgs < -1:
		return pedanticFault("max_msgs must be set to -1")
	case c.MaxMsgsPer < -1:
		return pedanticFault("max_msgs_per_subject must be set to -1")
	case c.MaxBytes < -1:
		return pedanticFault("max_bytes must be set to -1")
	case c.MaxMsgSize < -1:
		return pedanticFault("max_msg_size must be set to -1")
	case c.MaxConsumers < -1:
		return pedanticFault("max_consumers must be set to -1")
	case c.Duplicates == 0 && len(c.Sources) == 0 && c.MaxAge > 0 && c.MaxAge < int64(duplicatesDefault):
		return pedanticFault("duplicate window cannot be bigger than max age")
	case c.Republish != nil && c.Republish.Destination != "" && c.Republish.Source == "":
		return pedanticFault("republish source can not be empty")
	case c.Republish != nil && c.republishesRenamed(*c.Republish):
		return pedanticFault("implicit republish based on subject transform")
	case c.MarkerTTL > 0 && !c.AllowTTL:
		return newFault(500, codeInvalidConfig, "subject delete marker cannot be set if message TTLs are disabled")
	case c.MarkerTTL > 0 && !c.AllowRollup:
		return newFault(500, codeInvalidConfig, "subject delete marker cannot be set if roll-ups are disabled")
	case c.AllowSchedules && !c.AllowRollup:
		return newFault(500, codeInvalidConfig, "message scheduling cannot be set if roll-ups are disabled")
	}
	return nil
}

// checkPedantic returns nil unless the request is pedantic.
func (c *ConsumerConfig) checkPedantic() *Fault {
	switch {
	case !c.IsPedantic:
	case c.MaxDeliver < -1:
		return pedanticFault("max_deliver must be set to -1")
	case c.MaxWaiting < 0:
		return pedanticFault("max_waiting must not be negative")
	case c.MaxAckPending < -1:
		return pedanticFault("max_ack_pending must be set to -1")
	case c.MaxBatch < 0:
		return pedanticFault("max_batch must not be negative")
	case c.MaxExpires < 0:
		return pedanticFault("max_expires must not be negative")
	case c.MaxBytes < 0:
		return pedanticFault("max_bytes must not be negative")
	case c.Heartbeat < 0:
		return pedanticFault("idle_heartbeat must not be negative")
	case c.Inactive < 0:
		return pedanticFault("inactive_threshold must not be negative")
	case c.PriorityTimeout < 0:
		return pedanticFault("priority_timeout must not be negative")
	case len(c.Backoff) > 0 && c.AckWait != c.Backoff[0] && !c.hasDefaultAckWait(c.Backoff[0]):
		return pedanticFault("first backoff value has to equal batch AckWait")
	}
	return nil
}

// replaceNegatives gives the negative values that checkPedantic refuses the meaning that they have in nats-server.
func (c *ConsumerConfig) replaceNegatives() {
	for _, limit := range []*int{&c.MaxDeliver, &c.MaxAckPending} {
		*limit = max(*limit, -1)
	}
	for _, count := range []*int{&c.MaxWaiting, &c.MaxBatch, &c.MaxBytes} {
		*count = max(*count, 0)
	}
	for _, ns := range []*int64{&c.MaxExpires, &c.Heartbeat, &c.Inactive, &c.PriorityTimeout} {
		*ns = max(*ns, 0)
	}
}

// hasDefaultAckWait reports whether the consumer gets this ack_wait because it has none.
func (c *ConsumerConfig) hasDefaultAckWait(ns int64) bool {
	return c.AckWait == 0 && ns == int64(ackWaitDefault) && (c.AckPolicy == ackExplicit || c.AckPolicy == ackAll)
}
