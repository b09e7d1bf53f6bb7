package bridge

import (
	"slices"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestImportNeitherBeginsNorCancelsSchedules(t *testing.T) {
	t.Parallel()
	for name, flow := range map[string]string{"stream": "{stream: S, to: S}", "core": "{subject: 'later.*', to: S}"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg := jetstream.StreamConfig{Name: "S", Subjects: []string{"due", "later.*"}, AllowMsgSchedules: true}
			h := prepare(t, "", "import: [{subject: other, to: other}]")
			h.run()
			_, err := h.js.CreateStream(t.Context(), cfg)
			scenario.Must(t, err)
			own, _ := scenario.CreateStream(t, h.trunkline, cfg)
			publish := func(js jetstream.JetStream, subject string, header nats.Header) {
				_, err := js.PublishMsg(t.Context(), &nats.Msg{Subject: subject, Header: header})
				scenario.Must(t, err)
			}
			schedule := nats.Header{"Nats-Schedule": {"@at 2100-01-01T00:00:00Z"}, "Nats-Schedule-Target": {"due"}, "Z": {"last"}}
			publish(own, "later.own", schedule)
			h.configure("import: [" + flow + "]")
			h.trunkline.Term()
			scenario.Must(t, h.trunkline.Launch())
			c := h.dial()
			harness.Eventually(t, "the import runs", func() bool { return h.flow(c).State == "running" })

			publish(h.js, "later.foreign", schedule)
			publish(h.js, "later.cancel", nats.Header{"Nats-Scheduler": {"later.own"}, "Nats-Schedule-Next": {"purge"}})
			records := h.read(c, "S", 3)
			if !slices.ContainsFunc(records[1].Headers, func(h trunkline.Header) bool { return h.Name == "Imported-Nats-Schedule" }) {
				t.Errorf("imported with %s", records[1].Headers)
			}
			list, err := c.Schedules(t.Context(), "S", 0)
			scenario.Must(t, err)
			if len(list.Schedules) != 1 || list.Schedules[0].Subject != "later.own" {
				t.Errorf("got %+v", list)
			}
		})
	}
}
