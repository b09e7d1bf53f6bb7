package group

import (
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Kafka's share consumers join the groups with share=records and ack=explicit. If the group's name has no colon, they are
// its only members, and each chooses its topics.

const (
	shareDeliverMax = 5 // Kafka's default
	// shareInFlightMax leaves 100 share sessions room for Kafka's usual batch of 500 records.
	shareInFlightMax = 50_000
)

// ShareSettings returns the settings of a group that a share consumer creates.
func ShareSettings() Settings {
	s := DefaultSettings()
	s.Share = ShareRecords
	s.Start = Latest
	s.Records.Explicit = true
	s.Records.DeliverMax = shareDeliverMax
	s.Records.InFlightMax = shareInFlightMax
	return s
}

// ErrNoShareGroup is the cause of the error for a share consumer's request about a group with share=partitions.
var ErrNoShareGroup = errors.New("the group is not a share group")

// CheckShareConsumers returns an error unless share consumers can join a group with these settings.
func (s *Settings) CheckShareConsumers(name string) *errcode.Error {
	switch {
	case s.Share != ShareRecords:
		return errcode.Wrap(errcode.BadSetting, ErrNoShareGroup, fmt.Sprintf("group %s is not a share group, because it has share=partitions", name),
			"choose another group.id")
	case !s.Records.Explicit:
		return errcode.New(errcode.BadSetting, fmt.Sprintf("group %s has ack=none, but share consumers need ack=explicit", name),
			fmt.Sprintf("stop its workers, and run: trunkline group alter %s --set ack=explicit", errcode.Quote(name)))
	}
	return nil
}
