package streams

import (
	"cmp"
	"context"
	"crypto/rand"
	"regexp"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// This file has the priority policies of JetStream's ADR-42, which select among the waiting requests for messages.

// priorityConfig is the part of a ConsumerConfig for these policies. As in nats-server, its groups share one state.
type priorityConfig struct {
	PriorityGroups  []string `json:"priority_groups,omitempty"`
	PriorityPolicy  string   `json:"priority_policy,omitempty"`
	PriorityTimeout int64    `json:"priority_timeout,omitempty"`
}

const (
	policyOverflow    = "overflow"
	policyPinned      = "pinned_client"
	policyPrioritized = "prioritized"

	priorityTimeoutDefault = 2 * time.Minute
	priorityMax            = 9
	pinHeader              = "Nats-Pin-Id"
	// backlogTime is how often the backlog is counted again while it is below the thresholds of the waiting requests.
	backlogTime = 100 * time.Millisecond
)

var (
	priorityGroupName = regexp.MustCompile(`^[a-zA-Z0-9/_=-]{1,16}$`)
	errGroupName      = badConsumer(10162, "Valid priority group name must match A-Z, a-z, 0-9, -_/=)+ and may not exceed 16 characters")
)

func (c *priorityConfig) setPriorityDefaults() {
	if c.PriorityPolicy == "none" {
		c.PriorityPolicy = ""
	}
	if c.PriorityPolicy == policyPinned && c.PriorityTimeout <= 0 {
		c.PriorityTimeout = int64(priorityTimeoutDefault)
	}
}

func (c *ConsumerConfig) checkPriority() *Fault {
	switch {
	case c.PriorityPolicy == "" && len(c.PriorityGroups) > 0:
		return badConsumer(10196, "consumer can not have priority groups when policy is none")
	case c.PriorityPolicy == "" && c.PriorityTimeout > 0:
		return badConsumer(10197, "PinnedTTL cannot be set when PriorityPolicy is none")
	case c.PriorityPolicy == "":
	case c.PriorityPolicy != policyOverflow && c.PriorityPolicy != policyPinned && c.PriorityPolicy != policyPrioritized:
		return newFault(400, codeInvalidJSON, "invalid JSON: the priority policy is unknown: use none, overflow, pinned_client or prioritized")
	case c.DeliverSubject != "":
		return badConsumer(10178, "priority groups can not be used with push consumers")
	case len(c.PriorityGroups) == 0:
		return badConsumer(10159, "Setting PriorityPolicy requires at least one PriorityGroup to be set")
	case slices.Contains(c.PriorityGroups, ""):
		return badConsumer(10161, "Group name cannot be an empty string")
	case slices.ContainsFunc(c.PriorityGroups, func(name string) bool { return !priorityGroupName.MatchString(name) }):
		return errGroupName
	}
	return nil
}

// PullPriority is the part of a request for messages that a priority policy reads.
type PullPriority struct {
	Group         string `json:"group"`
	MinPending    int64  `json:"min_pending"`
	MinAckPending int64  `json:"min_ack_pending"`
	PinID         string `json:"id"`
	Priority      int    `json:"priority"` // lower numbers are served first
}

// checkPriority returns the status for a request that does not fit the policy, or "".
func (q *PullPriority) checkPriority(c *priorityConfig) string {
	switch {
	case (q.MinPending != 0 || q.MinAckPending != 0) && c.PriorityPolicy != policyOverflow:
		return "400 Bad Request - Not a Overflow Priority consumer"
	case q.PinID != "" && c.PriorityPolicy != policyPinned:
		return "400 Bad Request - Not a Pinned Client Priority consumer"
	case q.Priority < 0 || q.Priority > priorityMax:
		return "400 Bad Request - Priority must be between 0 and 9"
	case c.PriorityPolicy == "":
	case q.Group == "":
		return "400 Bad Request - Priority Group missing"
	case !slices.Contains(c.PriorityGroups, q.Group):
		return "400 Bad Request - Invalid Priority Group"
	}
	return ""
}

// overflows reports whether a backlog reaches one of the request's thresholds, or the request has none.
func (q *PullPriority) overflows(b coordinator.Backlog) bool {
	hasNone := q.MinPending <= 0 && q.MinAckPending <= 0
	return hasNone || q.MinPending > 0 && b.Pending >= q.MinPending || q.MinAckPending > 0 && b.Unacknowledged >= q.MinAckPending
}

// selection is the state of a courier's priority policy.
type selection struct {
	pinID    string    // of the pinned client, or else of the next one
	pinnedAt time.Time // zero: no client is pinned
	pinEnd   time.Time // a request of the pinned client postpones it

	backlog    coordinator.Backlog // before the message that is being sent
	isDeclined bool                // a message waits, because the backlog is below the thresholds
}

func (s *selection) isPinned() bool { return !s.pinnedAt.IsZero() }

func (s *selection) unpin() {
	s.pinID = ""
	s.pinnedAt = time.Time{}
}

// prepareSelectionLocked is called after a message is encoded, and before its request is chosen.
func (c *courier) prepareSelectionLocked(d *coordinator.Delivery) {
	switch c.cfg.PriorityPolicy {
	case policyOverflow:
		c.selection.backlog = d.Backlog()
	case policyPrioritized: // requests of the same priority still take turns
		slices.SortStableFunc(c.pulls, func(a, b *pull) int { return cmp.Compare(a.Priority, b.Priority) })
	case policyPinned:
		if c.selection.pinID == "" {
			c.selection.pinID = rand.Text()
		}
		header := append(OpenHeaders(c.header, pinHeader), pinHeader+": "...)
		header = append(header, c.selection.pinID...)
		c.header = append(header, "\r\n\r\n"...)
		c.message.Header = c.header
	}
}

// hasWrongPinLocked reports whether a request is from a client that has lost its pin.
func (c *courier) hasWrongPinLocked(q *PullPriority) bool {
	return q.PinID != "" && c.cfg.PriorityPolicy == policyPinned && q.PinID != c.selection.pinID
}

// isPassedOverLocked reports whether the policy keeps the message from a request.
func (c *courier) isPassedOverLocked(p *pull) bool {
	switch c.cfg.PriorityPolicy {
	case policyOverflow:
		return !p.overflows(c.selection.backlog)
	case policyPinned:
		return c.selection.isPinned() && p.PinID == ""
	}
	return false
}

// pinLocked pins the client whose request has got a message, unless a client is pinned.
func (c *courier) pinLocked(p *pull) {
	if c.cfg.PriorityPolicy != policyPinned || c.selection.isPinned() {
		return
	}
	p.PinID = c.selection.pinID
	c.selection.pinnedAt = c.now
	c.selection.pinEnd = c.now.Add(time.Duration(c.cfg.PriorityTimeout))
	c.wakeLocked(c.now)
}

// renewPinLocked applies a new request to the pin. It returns false if another client is pinned in its place.
func (c *courier) renewPinLocked(q *PullPriority, now time.Time) bool {
	if q.PinID == "" || !c.selection.isPinned() {
		return true
	}
	if c.hasWrongPinLocked(q) {
		return false
	}
	c.selection.pinEnd = now.Add(time.Duration(c.cfg.PriorityTimeout))
	return true
}

// declineLocked returns the result for a message that no request has taken. Nothing reports a growing backlog to a member
// that is full, so the timer makes the group offer the message again.
func (c *courier) declineLocked() coordinator.SendResult {
	if c.cfg.PriorityPolicy == policyOverflow && !c.selection.isDeclined && slices.ContainsFunc(c.pulls, c.isPassedOverLocked) {
		c.selection.isDeclined = true
		c.wakeLocked(c.now)
	}
	return coordinator.Full
}

// tickSelectionLocked ends a pin whose time is over, and has a declined message offered again.
func (c *courier) tickSelectionLocked(now time.Time) {
	s := &c.selection
	hasExpired := s.isPinned() && !now.Before(s.pinEnd)
	if hasExpired {
		s.unpin()
	}
	if hasExpired || s.isDeclined {
		s.isDeclined = false
		c.member.Progress(0)
	}
}

// PriorityGroupState describes the priority group of a consumer.
type PriorityGroupState struct {
	Group    string    `json:"group"`
	PinID    string    `json:"pinned_client_id,omitempty"`
	PinnedAt time.Time `json:"pinned_ts,omitzero"`
}

// describePriority names only the first group, as nats-server does. c is nil if no client wants messages.
func describePriority(config *ConsumerConfig, c *courier) []PriorityGroupState {
	if len(config.PriorityGroups) == 0 {
		return nil
	}
	state := PriorityGroupState{Group: config.PriorityGroups[0]}
	if c != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.selection.isPinned() {
			state.PinID = c.selection.pinID
			state.PinnedAt = c.selection.pinnedAt.UTC()
		}
	}
	return []PriorityGroupState{state}
}

// UnpinConsumer ends the pin of a consumer, so that the next message pins another client.
func (s *Service) UnpinConsumer(ctx context.Context, client *service.Client, stream, name, group string) *Fault {
	id, fault := s.openForChange(ctx, client, service.Alter, stream, name)
	switch {
	case fault != nil:
		return fault
	case group == "":
		return newFault(400, codeInvalidJSON, "invalid JSON: consumer group not specified")
	case !priorityGroupName.MatchString(group):
		return errGroupName
	}
	g, fault := s.consumer(ctx, id)
	if fault != nil {
		return fault
	}
	if !slices.Contains(storedOf(&g).Config.PriorityGroups, group) {
		return badConsumer(10160, "Provided priority group does not exist for this consumer")
	}
	if err := g.CheckAlteration(); err != nil {
		return faultOf(err)
	}
	if c := s.courier(id); c != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.selection.unpin()
		c.member.Progress(0)
		c.wakeLocked(time.Now())
	}
	return nil
}
