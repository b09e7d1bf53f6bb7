package streams

import (
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
)

// checkScheduleRetention refuses an update that allows schedules and keeps a default retention, which would remove the
// repeating schedules. Clients send back the limits that they have read, so an unchanged limit is no choice. Topics from
// backups and earlier releases do not store their defaults, so the present defaults count too.
func checkScheduleRetention(t *broker.Topic, next *StreamConfig, defaults setting.Preset) *Fault {
	now := configOf(t)
	hasChosenLimits := !stored(t).Created.IsZero() // JetStream's API applies no default retention
	if now.AllowSchedules || !next.AllowSchedules || hasChosenLimits {
		return nil
	}
	inherited := setting.Preset{"retention.time": t.Meta.DefaultTime, "retention.bytes": t.Meta.DefaultBytes}
	for _, preset := range []setting.Preset{nil, defaults.Without("cleanup"), inherited} {
		usual := preset.Fill(setting.Defaults(), nil)
		switch {
		case now.MaxAge > 0 && next.MaxAge == now.MaxAge && t.Set.RetentionTime == usual.RetentionTime:
			return errDefaultRetention(t, "retention.time")
		case now.MaxBytes > 0 && next.MaxBytes == now.MaxBytes && t.Set.RetentionBytes == usual.RetentionBytes:
			return errDefaultRetention(t, "retention.bytes")
		}
	}
	return nil
}

func errDefaultRetention(t *broker.Topic, key string) *Fault {
	return faultOf(errcode.New(errcode.NotSupported,
		fmt.Sprintf("%s has the default retention of %s (%s), which would end its repeating schedules", t.Meta.Name, t.Set.Text()[key], key),
		fmt.Sprintf("choose another limit first, as in trunkline topic alter %s --set %s=-1", errcode.Quote(t.Meta.Name), key)))
}
