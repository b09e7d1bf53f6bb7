package tiercatalog

import (
	"io"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func allowAll(string, *setting.Topic) *errcode.Error { return nil }

func TestAttachServesHistoryWithoutWritingToBucket(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		state   string
		want    error
	}{
		"new":                           {dropTopic, "attached", nil},
		"repeated":                      {attach, "attached", nil},
		"own topic":                     {unchanged, "owned", errExists},
		"ambiguous name":                {func(f *fixture) { dropTopic(f); f.putHistory(otherID, "them") }, "missing", errcode.Of(errcode.BadArgs)},
		"chosen earlier":                {func(f *fixture) { attach(f); f.putHistory(otherID, "them") }, "attached", nil},
		"about to be deleted":           {steps(dropTopic, decideDeletion), "missing", errcode.Of(errcode.UnknownTopic)},
		"lost manifest":                 {func(f *fixture) { dropTopic(f); f.store.Remove(historyID + "/1/manifest") }, "missing", objects.ErrMissing},
		"other local records":           {steps(attach, diverge), "attached", errMismatch},
		"no leader":                     {steps(attach, loseLeader), "attached", errNoLeader},
		"leader cannot read the bucket": {steps(attach, failSync), "attached", errUnavailable},
	} {
		runRow(t, name, func(f *fixture) {
			row.prepare(f)
			_, err := f.attachments.Attach(f.Context(), &request.Attach{Source: "t"}, allowAll)
			f.wantError(err, row.want)
			equal(f, "state", f.state(), row.state)
			equal(f, "writes", f.store.Counts().Puts, 0)
		})
	}
}

func TestAttachChecksPermissionForNewNameBeforeAnyChange(t *testing.T) {
	withFixture(t, func(f *fixture) {
		dropTopic(f)
		_, err := f.attachments.Attach(f.Context(), &request.Attach{Source: "t", As: "u"}, func(name string, _ *setting.Topic) *errcode.Error {
			equal(f, "checked name", name, "u")
			return errcode.New(errcode.NotAllowed, "denied", "")
		})
		f.wantError(err, errcode.Of(errcode.NotAllowed))
		equal(f, "state", f.state(), "missing")
	})
}

func TestSyncOwnSeparatesLostRecordsFromOutages(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		tier    catalog.Tier
		cause   error
		result  SyncResult
		want    error
	}{
		"unknown topic":        {dropTopic, ownedTier, io.EOF, SyncResult{}, errNotLed},
		"other version":        {attach, ownedTier, io.EOF, SyncResult{}, errNotLed},
		"quarantined":          {unchanged, ownedTier, storage.ErrQuarantined, SyncResult{Mismatch: "why", IsRepairable: true}, nil},
		"missing log":          {unchanged, ownedTier, storage.ErrDataMissing, SyncResult{Mismatch: "why"}, nil},
		"missing attached log": {attach, AttachedTo(historyID), storage.ErrDataMissing, SyncResult{}, storage.ErrDataMissing},
		"unknown end":          {unchanged, ownedTier, errEndUnknown, SyncResult{Failure: "why"}, nil},
	} {
		runRow(t, name, func(f *fixture) {
			row.prepare(f)
			f.fault = errcode.Wrap(errcode.StorageUnavailable, row.cause, "why", "")
			got, err := f.attachments.SyncOwn(f.Context(), SyncArgs{TopicID: f.meta.ID, Tier: row.tier})
			f.wantError(err, row.want)
			equal(f, "result", got, row.result)
		})
	}
}
