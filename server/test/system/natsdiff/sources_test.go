package natsdiff

import (
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// lastValue ends the origin. Every source selects its subject, so a stream that has it has caught up.
const lastValue = "last"

func TestSourcesBehaveAlike(t *testing.T) {
	forSeeds(t, 30, func(r *run) {
		origin := r.stream + "A"
		r.api("STREAM.CREATE."+origin, object{"name": origin, "subjects": []string{origin + ".>"}}, "config.name")
		r.createWithSource(r.drawSource(origin, r.fillOrigin(origin)))
		r.fillOrigin(origin)
		r.publishToOrigin(origin+".a.x", nil, lastValue)
		r.both("copies", r.awaitCopies)
		r.api("STREAM.INFO."+r.stream, object{"subjects_filter": ">"}, "state.messages", "state.last_seq", "state.subjects")
		for _, name := range []string{r.stream, origin} {
			r.api("STREAM.DELETE."+name, nil, "success")
		}
	})
}

// fillOrigin publishes some messages, and returns their number.
func (r *run) fillOrigin(origin string) int {
	count := r.IntN(8)
	for range count {
		r.published++
		header := oneOf(r, nil, nats.Header{"Own": {"1", "2"}}, nats.Header{"Nats-Msg-Id": {fmt.Sprint(r.published)}},
			nats.Header{"Nats-Expected-Stream": {origin}, "Own": {"3"}})
		r.publishToOrigin(origin+oneOf(r, ".a.x", ".a.y", ".b.x", ".b.y"), header, oneOf(r, "", fmt.Sprint(r.published)))
	}
	return count
}

func (r *run) publishToOrigin(subject string, header nats.Header, value string) {
	r.both(fmt.Sprint(subject, header, value), func(s *side) string { return pick(s.request(subject, header, []byte(value)).Data, "seq") })
}

// drawSource returns a valid source for an origin with some messages. The source always names subjects, because
// nats-server sometimes stalls in this test otherwise.
func (r *run) drawSource(origin string, messages int) object {
	source := object{"name": origin}
	transform := func(from, to string) object { return object{"src": origin + from, "dest": to} }
	maps.Copy(source, oneOf(r,
		object{"filter_subject": origin + oneOf(r, ".>", ".a.*", ".*.x", ".a.x")},
		object{"subject_transforms": []object{oneOf(r, transform(".>", "to.>"), transform(".*.x", "to.{{partition(2,1)}}"), transform(".a.*", ""))}},
		object{"subject_transforms": []object{transform(".b.y", oneOf(r, "", "to.b")), transform(".a.*", "to.a.$1")}}))
	maps.Copy(source, oneOf(r, nil, nil, object{"opt_start_seq": 1 + r.IntN(messages+1)}, object{"opt_start_time": "2021-01-01T00:00:00Z"}))
	return source
}

// drawInvalidSources returns sources that both servers must reject.
func (r *run) drawInvalidSources(valid object) []object {
	with := func(fields object) []object {
		source := object{"name": valid["name"]}
		maps.Copy(source, fields)
		return []object{source}
	}
	transforms := func(all ...object) []object { return with(object{"subject_transforms": all}) }
	return oneOf(r, []object{valid, valid}, with(object{"name": oneOf(r, "", "a b", "a*", r.stream)}),
		with(object{"filter_subject": "a", "subject_transforms": []object{{"src": "b", "dest": "c"}}}),
		transforms(object{"src": "a..b", "dest": "c"}), transforms(object{"src": "a.*", "dest": oneOf(r, "b.$2", "b.>", "b..c", "{{other(1)}}")}),
		transforms(object{"src": "a.*", "dest": "b"}, object{"src": oneOf(r, "a.*", "a.b", "a.>"), "dest": ""}))
}

func (r *run) createWithSource(source object) {
	config := object{"name": r.stream}
	maps.Copy(config, oneOf(r, nil, nil, object{"subjects": []string{r.stream + ".*"}}))
	maps.Copy(config, oneOf(r, nil, nil, object{"subject_transform": object{"src": "to.>", "dest": "moved.>"}}))
	for range 3 {
		config["sources"] = r.drawInvalidSources(source)
		if r.api("STREAM.CREATE."+r.stream, config) {
			r.t.Fatalf("both servers accept %s", encode(config))
		}
	}
	config["sources"] = []object{source}
	if !r.api("STREAM.CREATE."+r.stream, config, "config.sources", "config.subjects", "config.duplicate_window") {
		r.t.Fatalf("both servers reject %s", encode(config))
	}
}

// awaitCopies describes the stream's messages, up to the origin's last one.
func (r *run) awaitCopies(s *side) (text string) {
	next := 1
	harness.Eventually(r.t, fmt.Sprintf("the source has caught up (nats-server: %t) after\n%s", s == r.sides[0], strings.Join(r.history, "\n")), func() bool {
		for ; ; next++ {
			var answer struct {
				Message struct {
					Subject    string
					Hdrs, Data []byte
				}
			}
			s.check(json.Unmarshal(s.request("$JS.API.STREAM.MSG.GET."+r.stream, nil, encode(object{"seq": next})).Data, &answer))
			m := answer.Message
			if m.Subject == "" {
				return false
			}
			header, err := nats.DecodeHeadersMsg(m.Hdrs)
			s.check(err)
			source := strings.Split(header.Get("Nats-Stream-Source"), " ")
			if r.accepts[sources] && len(source) > 4 {
				header["Nats-Stream-Source"][0] = strings.Join(source[:4], " ")
			}
			text += fmt.Sprintf("\n%s %q %q", m.Subject, m.Data, header)
			if string(m.Data) == lastValue {
				return true
			}
		}
	})
	return text
}
