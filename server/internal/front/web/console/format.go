package console

import (
	"crypto/rand"
	"fmt"
	"html/template"
	"math"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// functions are what templates may call.
var functions = template.FuncMap{
	"count": count, "size": size, "rate": rate, "seconds": seconds, "plural": plural, "list": list,
	"age":          func(since time.Time) string { return seconds(time.Since(since).Seconds()) },
	"wholeSeconds": func(n int64) string { return seconds(float64(n)) },
	"lag":          lagCount, "groupName": groupName, "groupState": groupState,
	"time":      func(at time.Time) string { return at.Format(time.DateTime) },
	"beginning": func(value []byte) string { return line(value, lineBytes) },
	"removal":   func(operation string) string { return removals[operation] },
	"topic":     topicPath, "group": groupPath, "bucket": bucketPath, "segment": url.PathEscape,
	"tone": func(state string) string { return tones[state] }, "headline": headline, "sentence": sentence,
	"has": slices.Contains[[]int32], "partitionState": partitionState, "effect": words.Effect, "commands": commands.Replace,
	"once":     rand.Text,
	"progress": words.Progress, "transaction": transactionPath, "abort": abortPath, "due": dueTime, "difference": words.Difference,
}

// commands replaces the verbs of the protocol in a hint by commands of the CLI.
var commands = strings.NewReplacer(
	"TOPIC CREATE", "trunkline topic create", "TOPIC LIST", "trunkline topic ls", "TOPIC INFO", "trunkline topic info", "TOPIC ALTER", "trunkline topic alter",
	"GROUP CREATE", "trunkline group create", "GROUP LIST", "trunkline group ls", "GROUP INFO", "trunkline group info", "GROUP ALTER", "trunkline group alter",
	"BUCKET LIST", "trunkline bucket ls", "CLUSTER INFO", "trunkline cluster info", "JOIN creates", "trunkline sub --group creates",
	"add force=true", "select the checkbox below",
)

// tones has the colour of each state's badge. Other states are grey.
var tones = map[string]string{
	"ok": "ok", "online": "ok", "running": "ok", "ready": "ok", "active": "ok", "connected": "ok", "synced": "ok", "promoted": "ok",
	"note": "note", "copying": "note", "switching": "note", "starting": "note", "draining": "note", "open": "note", "committing": "note", "aborting": "note",
	"warn": "warn", "under-replicated": "warn", "behind": "warn", "lag unknown": "warn",
	"absent": "warn", "stalled": "warn", "waiting": "warn", "full": "warn", "slow disk": "warn", "refused": "warn",
	"fail": "fail", "offline": "fail", "down": "fail", "failed": "fail", "stuck": "fail", "damaged": "fail", "refuses records": "fail",
	"idle": "ok", "primary": "ok", "standby": "note", "promoting": "warn", "rejoining": "warn", "fenced": "fail",
}

func topicPath(name string) string { return "/topics/" + url.PathEscape(name) }
func groupPath(name string) string { return "/groups/" + url.PathEscape(name) }

// count formats any signed integer. A negative one is unknown.
func count(n any) string {
	if i := reflect.ValueOf(n).Int(); i >= 0 {
		return humanize.Comma(i)
	}
	return "–"
}

func plural(n any, noun string) string {
	if reflect.ValueOf(n).Int() != 1 {
		noun += "s"
	}
	return count(n) + " " + noun
}

func size(bytes any) string { return humanize.IBytes(uint64(max(0, reflect.ValueOf(bytes).Int()))) }

func rate(perSecond float64) string {
	if perSecond < 10 {
		return humanize.FtoaWithDigits(perSecond, 1)
	}
	return count(int64(math.Round(perSecond)))
}

// seconds formats a duration with at most two units. A negative one is unknown.
func seconds(s float64) string {
	switch n := int64(s); {
	case s < 0:
		return "–"
	case n < 60:
		return fmt.Sprintf("%d s", n)
	case n < 3600:
		return fmt.Sprintf("%d min %d s", n/60, n%60)
	case n < 86400:
		return fmt.Sprintf("%d h %d min", n/3600, n%3600/60)
	default:
		return fmt.Sprintf("%d d %d h", n/86400, n%86400/3600)
	}
}

// list joins the elements of a slice of numbers or words.
func list(slice any) string {
	return strings.ReplaceAll(strings.Trim(fmt.Sprint(slice), "[]"), " ", ", ")
}

// sentence ends a phrase of an error with a period. It keeps the case, because the first word may be a name.
func sentence(phrase string) string { return strings.TrimSuffix(phrase, ".") + "." }

func headline(err *errcode.Error) string {
	switch status := statusOf(err); {
	case err.Code == errcode.NotAuthenticated:
		return "Not logged in"
	case err.Code == errcode.NotAllowed:
		return "Not allowed"
	case status == 404:
		return "Not found"
	case status >= 500:
		return "Failed"
	}
	return "Refused"
}
