package permissions

import (
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

func init() {
	scenarios["a schedule needs the permissions for its effects"] = scheduleEffects
	scenarios["a due message needs its author"] = dueMessages
}

func pubWith(subject string, headers ...string) string {
	block := "NATS/1.0\r\n" + strings.Join(headers, "\r\n") + "\r\n\r\n"
	return fmt.Sprintf("HPUB %s %d %[2]d\r\n%s", subject, len(block), block)
}

func produceWith(to string, headers ...string) string {
	r := record.Record{Value: []byte("x")}
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		r.Headers = append(r.Headers, record.Header{Key: []byte(name), Value: []byte(value)})
	}
	var b record.Builder
	b.Reset(nil)
	b.Append(&r)
	batch := []byte(b.Finish(0, -1))
	return fmt.Sprintf("PRODUCE %s %d\r\n%s", to, len(batch), batch)
}

func scheduleEffects(w *world) {
	w.do(stream("timed", `,"allow_msg_schedules":true`))
	headers := []string{"Nats-Schedule: @every 100h", "Nats-Schedule-Target: timed.due", "Nats-Schedule-Author: $local"}
	sampling := slices.Concat(headers, []string{"Nats-Schedule-Source: timed.secret", "Nats-Subject: timed.batch"})
	author := w.with("produce topic:timed.own", "produce topic:timed.due")
	other := w.with("produce topic:timed.other")
	writer := w.with("produce topic:timed", "produce topic:timed.*")

	w.refused(other, "timed.due", pubWith("timed.other", headers...))
	w.refused(author, "consume", pubWith("timed.own", sampling...))
	w.refused(writer, "consume", produceWith("timed/0", sampling...))
	w.allowed(author, "+OK", pubWith("timed.own", headers...))
	w.allowed(writer, "no subject of its own", produceWith("timed/0", headers...))
	w.allowed(writer, "+OK", produceWith("timed/0", append(headers, "Nats-Subject: timed.batch")...))
	row{request: "POST /v1/topics/timed.web/records?" + url.Values{"header": headers}.Encode() + " x"}.try(w, writer)
	w.lacks(w.allowed(w.root, `"waiting":3`, "SCHEDULE LIST timed"), "$local")

	w.refused(other, "timed.own", pubWith("timed.other", "Nats-Scheduler: timed.own", "Nats-Schedule-Next: purge"))
	w.refused(other, "timed.own", "SCHEDULE CANCEL timed timed.own")
	w.allowed(author, `"cancelled":true`, "SCHEDULE CANCEL timed timed.own")
	w.allowed(w.with("delete topic:timed"), `"cancelled":true`, "SCHEDULE CANCEL timed timed.batch")
}

func dueMessages(w *world) {
	w.do(stream("ticks", `,"allow_msg_schedules":true`))
	defer w.do("TOPIC DELETE ticks")
	await := func(text string) {
		w.eventually(w.at, w.root, "SCHEDULE LIST ticks", func(got string) bool { return strings.Contains(got, text) })
	}
	const target = "produce topic:ticks.due"
	author := w.add("ticker", "produce topic:ticks.own", target)
	w.allowed(author, "+OK", pubWith("ticks.own", "Nats-Schedule: @every 1s", "Nats-Schedule-Target: ticks.due"))
	w.acl("DELETE", author, target)
	await(`"stuck":1`)
	w.acl("ADD", author, target)
	await(`"stuck":0`)
	w.do("USER DELETE ticker")
	w.add("ticker", "produce topic:ticks.own", target)
	await("is not a user")
}
