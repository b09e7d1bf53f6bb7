package command

import (
	"bytes"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

func parse(text string) (request.Admin, *errcode.Error) {
	words := bytes.Fields([]byte(text))
	return ParseAdmin(&line.Command{Verb: line.Lookup(words[0]), Args: words[1:]})
}

func TestParseAdminReturnsTypedRequests(t *testing.T) {
	for text, want := range map[string]any{
		"TOPIC list":                           request.ListTopics{},
		"COMMITTED g":                          request.Committed{Name: "g"},
		"GROUP DELETE g topic=a":               request.DeletePositions{Name: "g", Topic: "a"},
		"GROUP DELETE g force=true":            request.DeleteGroup{Name: "g", Force: true},
		"GROUP SEEK g from=h dry_run=true":     request.Seek{Name: "g", From: "h", DryRun: true},
		"PLUGIN RELOAD Storage/filelog":        request.ReloadPlugin{Plugin: request.Plugin{Kind: "storage", Name: "filelog"}, Broker: request.AnyBroker},
		"PLUGIN INFO storage/filelog broker=2": request.PluginInfo{Plugin: request.Plugin{Kind: "storage", Name: "filelog"}, Broker: 2},
		"MIRROR SWITCH m":                      request.Switch{Name: "m"},
		"MIRROR SWITCH m fence 3":              request.Switch{Name: "m", Step: switchover.Step{Action: switchover.Fence, Term: 3}},
		"MIRROR RESUME m":                      request.ResumeMirror{Name: "m"},
		"PLUGIN LIST broker=0":                 request.ListPlugins{Broker: 0},
	} {
		if got, err := parse(text); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %#v, %v", text, got, err)
		}
	}
}

func TestParseAdminRefusesBadArguments(t *testing.T) {
	for text, want := range map[string]errcode.Code{
		"TOPIC":                                  errcode.BadArgs,
		"TOPIC CREATE ..":                        errcode.BadName,
		"TOPIC CREATE a partitions":              errcode.BadArgs,
		"TOPIC CREATE a partitions=0":            errcode.BadSetting,
		"TOPIC CREATE a partitioner=":            errcode.BadSetting,
		"TOPIC CREATE a storage=":                errcode.BadSetting,
		"TOPIC CREATE a partitions=0 partitions": errcode.BadSetting,
		"TOPIC ALTER a storage=memory":           errcode.BadSetting,
		"TOPIC ALTER a adopt=true":               errcode.BadSetting,
		"TOPIC ALTER a accept_reorder=yes":       errcode.BadSetting,
		"PLUGIN RELOAD a/b accept_reorder=yes":   errcode.BadSetting,
		"TOPIC TRIM a@1":                         errcode.BadAddress,
		"COMMITTED":                              errcode.BadArgs,
		"GROUP SEEK":                             errcode.BadArgs,
		"GROUP REDRIVE g now":                    errcode.BadArgs,
		"MIRROR PROMOTE":                         errcode.BadArgs,
		"MIRROR PROMOTE old waited=-1s":          errcode.BadArgs,
		"MIRROR SWITCH":                          errcode.BadArgs,
		"MIRROR SWITCH m fence":                  errcode.BadArgs,
		"MIRROR SWITCH m fence -1":               errcode.BadArgs,
		"MIRROR SWITCH m force 1":                errcode.BadArgs,
		"MIRROR RESUME":                          errcode.BadArgs,
		"BRIDGE RELOAD":                          errcode.BadArgs,
	} {
		_, err := parse(text)
		if err == nil || err.Code != want {
			t.Fatalf("%s: got %v, want %s", text, err, want)
		}
		wellTold(t, err)
	}
}

func TestParseAdminSeparatesPartitionsFromSettings(t *testing.T) {
	got, _ := parse("TOPIC ALTER a partitions=2 sync=never")
	r := got.(request.AlterTopic)
	if r.Partitions != 2 || !slices.Equal(r.Settings, request.Settings{{Key: "sync", Value: "never"}}) {
		t.Errorf("got %+v", r)
	}
}

// A request is forwarded to another broker as words, so request.Words must return the command that was parsed.
func TestWordsOfARequestAreItsCommand(t *testing.T) {
	for _, text := range []string{
		"TOPIC CREATE a partitions=2 sync=never", "TOPIC ALTER a partitions=3 accept_reorder=true", "TOPIC TRIM a/1@5", "TOPIC COMPACT a", "TOPIC DELETE a",
		"GROUP LIST", "GROUP INFO g", "GROUP LAG g", "COMMITTED g", "COMMITTED g a", "GROUP CREATE g start=latest", "GROUP ALTER g start=latest",
		"GROUP SEEK g a@1h b/2@-3 c@2026-01-02T03:04:05.006Z dry_run=true force=true", "GROUP SEEK g from=h", "GROUP REDRIVE g dry_run=true",
		"GROUP SEEK g a@1 repeat=false expect=0f", "GROUP REDRIVE g expect=2-0f",
		"GROUP DELETE g force=true", "GROUP DELETE g topic=a", "GROUP RESTORE",
		"CLUSTER DRAIN 0 dry_run=true fewer_racks=true", "CLUSTER MOVE a/1 to=2,3", "CLUSTER REBALANCE",
	} {
		r, err := parse(text)
		if got := strings.Join(request.Words(r), " "); err != nil || got != text {
			t.Errorf("%s: got %q, %v", text, got, err)
		}
	}
}
