package natsmonitor

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/front/jsapi"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// HealthzOptions narrow a health check.
type HealthzOptions struct {
	OnlyEnabled bool   `json:"js-enabled-only"` // only this broker is checked
	OnlyServer  bool   `json:"js-server-only"`  // the same
	OnlyMeta    bool   `json:"js-meta-only"`    // no partitions are checked
	Account     string `json:"account"`
	Stream      string `json:"stream"` // only its partitions are checked
	Consumer    string `json:"consumer"`
}

// Health is the result of a health check.
type Health struct {
	Status string        `json:"status"`
	Code   int           `json:"status_code,omitempty"`
	Error  string        `json:"error,omitempty"`
	Errors []healthError `json:"errors,omitempty"`
}

type healthError struct {
	Type     string `json:"type"` // one of the values that NATS defines, because its library refuses others
	Account  string `json:"account,omitempty"`
	Stream   string `json:"stream,omitempty"`
	Consumer string `json:"consumer,omitempty"`
	Error    string `json:"error"`
}

// Readiness is the check for strangers. It covers only this broker, and hides the reason once there are users.
func (m *Monitor) Readiness() Health {
	err := m.opt.Service.Ready()
	switch {
	case err == nil:
		return Health{Status: "ok", Code: http.StatusOK}
	case m.opt.Service.Gate().HasUsers():
		err = service.ErrNotReady
	}
	return Health{Status: "unavailable", Code: http.StatusServiceUnavailable, Error: err.Error()}
}

// healthTime limits how long Healthz waits for other brokers. It is less than the time limits of tools.
const healthTime = 3 * time.Second

// Healthz checks the brokers, the metadata store and the replicas. For a client that may not describe the cluster, it
// returns Readiness.
func (m *Monitor) Healthz(ctx context.Context, c *service.Client, o HealthzOptions) Health {
	if !c.May(service.Describe, service.Cluster()) {
		return m.Readiness()
	}
	ctx, cancel := context.WithTimeout(ctx, healthTime)
	defer cancel()
	topic, missing := m.findAsset(ctx, c, &o)
	if missing != nil {
		return healthOf(http.StatusNotFound, []healthError{*missing})
	}
	var all []healthError
	if err := m.opt.Service.Ready(); err != nil {
		all = append(all, healthError{Type: "CONNECTION", Error: err.Error()})
	}
	if o.OnlyEnabled || o.OnlyServer {
		return healthOf(http.StatusServiceUnavailable, all)
	}
	cluster, err := service.Do(ctx, c, request.ClusterInfo{})
	if err != nil {
		all = append(all, clusterError("%s", err.What))
	}
	all = append(all, examineBrokers(&cluster)...)
	if !o.OnlyMeta {
		isHidden := func(topic string) bool { return !c.May(service.Describe, service.Topic(topic)) }
		all = append(all, examinePartitions(&cluster, topic, isHidden)...)
	}
	return healthOf(http.StatusServiceUnavailable, all)
}

// findAsset returns the topic of the selected stream, or the error for a name that is unknown to the client.
func (m *Monitor) findAsset(ctx context.Context, c *service.Client, o *HealthzOptions) (topic string, missing *healthError) {
	switch {
	case !isAccount(o.Account):
		return "", &healthError{Type: "ACCOUNT", Account: o.Account, Error: errNoAccount(o.Account).Description}
	case o.Stream == "" && o.Consumer != "":
		return "", &healthError{Type: "BAD_REQUEST", Error: "a consumer needs the name of its stream"}
	case o.Stream == "":
		return "", nil
	}
	t := m.opt.Service.StreamTopic(o.Stream)
	if t == nil || !c.May(service.Describe, service.Topic(t.Meta.Name)) {
		return "", &healthError{Type: "STREAM", Stream: o.Stream, Error: "the stream does not exist, or the user may not describe it"}
	}
	if o.Consumer != "" {
		if _, err := service.Do(ctx, c, request.GroupInfo{Name: group.QueueName(t.Meta.Name, o.Consumer)}); err != nil {
			return "", &healthError{Type: "CONSUMER", Stream: o.Stream, Consumer: o.Consumer, Error: err.What}
		}
	}
	return t.Meta.Name, nil
}

// healthOf returns the result for a list of errors. code applies if there are any.
func healthOf(code int, all []healthError) Health {
	if len(all) == 0 {
		return Health{Status: "ok", Code: http.StatusOK}
	}
	h := Health{Status: "unavailable", Code: code, Error: all[0].Error, Errors: all}
	if len(all) > 1 {
		h.Error += fmt.Sprintf(" (and %d more)", len(all)-1)
	}
	return h
}

func clusterError(format string, args ...any) healthError {
	return healthError{Type: "JETSTREAM", Error: errcode.Clean(fmt.Sprintf(format, args...))}
}

func examineBrokers(c *answer.Cluster) (all []healthError) {
	if c.MetadataError != "" {
		all = append(all, clusterError("the metadata store is unavailable: %s", c.MetadataError))
	}
	for _, b := range c.Brokers {
		if b.State == answer.StateDown {
			all = append(all, clusterError("broker %d is down: %s", b.ID, b.Reason))
		} else if b.Voter == answer.StateDown {
			all = append(all, clusterError("the voter of broker %d takes part in no majority", b.ID))
		}
	}
	return all
}

// examinePartitions returns the errors of the partitions of a topic, or of all partitions if only is empty.
func examinePartitions(c *answer.Cluster, only string, isHidden func(topic string) bool) (all []healthError) {
	add := func(topic string, id partition.ID, what string) {
		e := healthError{Type: "STREAM", Account: jsapi.Account, Error: "a partition of a hidden stream " + what}
		if !isHidden(topic) {
			e.Stream = address.Fold(topic)
			e.Error = fmt.Sprintf("%s/%d %s", topic, id, what)
		}
		if only == "" || only == topic {
			all = append(all, e)
		}
	}
	for _, p := range c.Offline {
		add(p.Topic, p.Partition, "is offline")
	}
	for _, p := range c.UnderReplicated {
		add(p.Topic, p.Partition, fmt.Sprintf("has %d of %d replicas in sync", len(p.Running), len(p.Replicas)+p.Missing))
	}
	if more := max(c.Counts.UnderReplicated-len(c.UnderReplicated), c.Counts.Leaderless-len(c.Offline)); more > 0 {
		all = append(all, clusterError("%d more partitions of the cluster lack replicas", more))
	}
	return all
}
