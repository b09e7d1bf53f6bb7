package permissions

import (
	"regexp"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

func init() { scenarios["only its own rule allows a backup"] = backupRules }

// backupReads matches the rows that the permission for backups allows: the reads of a topic, and their forms in HTTP.
var backupReads = regexp.MustCompile(`^(BACKUP |FETCH |(GET|OFFSETS|METADATA|TOPIC INFO|SHOW topic) (orders|missing)$|` +
	`/v1/topics/orders($|/offsets|/records$)|/topics/orders/(partitions|settings|download|records/0/0$|(tail|search)/events))`)

// tryWithBackupRule expects that the permission allows backupReads in spite of deny rules, and no other request.
func (r row) tryWithBackupRule(w *world) {
	switch {
	case r.needs == nothing || r.needs == login:
	case !backupReads.MatchString(r.request):
		r.tryRefused(w, w.with(backsUp), "with "+backsUp)
	default:
		for _, w.at = range w.brokers {
			got := r.try(w, w.with(backsUp, "consume,describe topic:> deny=true", "consume,describe group:> deny=true"))
			if !strings.Contains(got, r.want) {
				w.Errorf("%q with %s: want %q, got %s", r.request, backsUp, r.want, got)
			}
		}
	}
}

func backupRules(w *world) {
	u := w.add("nightly", backsUp, "kafka:all cluster")
	for command, want := range map[string]string{
		"ACL ADD nightly backup topic:>":  "use the resource cluster",
		"ACL TEST nightly backup group:g": "use the resource cluster",
		"ACL ADD * backup cluster":        "cannot be allowed for all users",
	} {
		if got := w.ask(w.root, command); !strings.Contains(got, "BAD_ARGS") || !strings.Contains(got, want) {
			w.Errorf("%q: want %q, got %s", command, want, got)
		}
	}
	w.refused(w.with("kafka:all cluster", "kafka:all topic:>"), "lacks the permission backup on cluster", "BACKUP LIST")

	const filter = "nightly ANY ANY ANY ANY ANY"
	c := w.dialKafka(w.at, w.root)
	if listed := c.ACLs(filter); len(listed) != 1 {
		w.Errorf("Kafka lists %q", listed)
	}
	if deleted := c.Ask(kafkaconn.DeleteACLs(filter)).(*kmsg.DeleteACLsResponse).Results[0].MatchingACLs; len(deleted) != 1 {
		w.Errorf("Kafka deletes %+v", deleted)
	}
	w.allowed(u, `[{"user":"nightly","action":"backup","resource":"cluster","deny":false}]`, "ACL LIST nightly")
}
