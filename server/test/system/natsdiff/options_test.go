package natsdiff

import (
	"fmt"
	"maps"

	"github.com/nats-io/nats.go"
)

// streamOptions returns random options that change no message.
func (r *run) streamOptions() object {
	all := object{"pedantic": r.IntN(2) == 0, "compression": oneOf(r, "none", "s2"), "persist_mode": "default", "placement": object{}}
	if r.config["storage"] == "file" && r.IntN(3) == 0 {
		all["persist_mode"] = "async"
	}
	maps.Copy(all, oneOf(r, nil, nil, nil, object{"consumer_limits": object{"max_ack_pending": 4, "inactive_threshold": never}}))
	return all
}

func (r *run) addConsumerOptions(config object) {
	config["sample_freq"] = oneOf(r, "", "0", "0%")
	isPush := config["deliver_subject"] != nil
	if isPush && r.config["consumer_limits"] != nil && (config["ack_policy"] == "none" || r.removes) && r.accepts[pendingLimit] {
		config["max_ack_pending"] = -1
	}
	if !isPush && r.IntN(3) == 0 {
		config["priority_policy"] = oneOf(r, "overflow", "pinned_client", "prioritized")
		config["priority_groups"] = []string{"g"}
	}
	if config["priority_policy"] == "pinned_client" {
		config["priority_timeout"] = never
	}
}

// priorityFields returns the fields of a pull request that its consumer's policy serves at once.
func (s *side) priorityFields(c *consumer) object {
	switch c.config["priority_policy"] {
	case "overflow":
		return object{"group": "g", "min_pending": 1}
	case "pinned_client":
		return object{"group": "g", "id": s.pins[c.config["durable_name"].(string)]}
	case "prioritized":
		return object{"group": "g", "priority": 3}
	}
	return nil
}

func (r *run) unpin(name string) {
	r.api("CONSUMER.UNPIN."+r.stream+"."+name, object{"group": oneOf(r, "g", "g", "other", "not valid")}, "type")
}

// reset resets a pull consumer. A push consumer would deliver while the responses are compared.
func (r *run) reset(name string, c *consumer) {
	if c.config["deliver_subject"] != nil || r.isQueue() && r.accepts[resets] || c.config["deliver_policy"] == "last_per_subject" {
		return
	}
	seq := 1 + r.IntN(int(r.lastSeq())+1)
	hasSameFloor := !c.filtered && !r.removes && !c.reordered && !c.isRewound && c.config["opt_start_seq"] == nil
	if hasSameFloor && r.IntN(2) == 0 {
		seq = 0
	}
	if r.api("CONSUMER.RESET."+r.stream+"."+name, object{"seq": seq}, "reset_seq", "num_ack_pending", "delivered.consumer_seq") {
		c.isRewound = c.isRewound || seq > 0 && r.isDeleted(uint64(seq))
		c.held = nil
		clear(c.due)
		clear(c.delayed)
	}
}

func (r *run) getBatch() {
	seq := 1 + r.IntN(r.published+2)
	upTo := min(seq, int(r.lastSeq())) // with file storage, nats-server finds nothing below a later bound
	body := oneOf(r, object{"batch": 1 + r.IntN(4), "seq": seq}, object{"batch": 3, "next_by_subj": r.subject()},
		object{"batch": 9, "start_time": "2021-01-01T00:00:00Z", "next_by_subj": r.stream + ".*"}, object{"batch": 9, "seq": seq, "max_bytes": 1},
		object{"multi_last": []string{r.stream + ".*"}, "batch": r.IntN(3)},
		object{"multi_last": []string{r.subject()}, "up_to_seq": upTo},
		object{"multi_last": []string{r.stream + ".a", r.stream + ".c"}, "up_to_time": oneOf(r, "2021-01-01T00:00:00Z", "2200-01-01T00:00:00Z")})
	r.both("DIRECT.GET "+string(encode(body)), func(s *side) (text string) {
		sub := s.subscribe(nats.NewInbox())
		defer func() { s.check(sub.Unsubscribe()) }()
		s.check(s.nc.PublishRequest("$JS.API.DIRECT.GET."+r.stream, sub.Subject, encode(body)))
		for {
			m, err := sub.NextMsg(*patience)
			s.check(err)
			r.normalizeDirect(m)
			text += fmt.Sprintf("%v %q; ", m.Header, m.Data)
			if m.Header.Get("Status") != "" {
				return text
			}
		}
	})
}

// normalizeDirect removes the headers of a direct get that may differ.
func (r *run) normalizeDirect(m *nats.Msg) {
	delete(m.Header, "Nats-Time-Stamp")
	if all := m.Header["Nats-Subject"]; len(all) > 1 && r.accepts[directGets] {
		m.Header["Nats-Subject"] = all[len(all)-1:]
	}
}
