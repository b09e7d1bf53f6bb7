package simtest

import (
	"regexp"
	"strconv"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

// expectShown checks that a response is harmless for a terminal and matches each pattern. Runs of spaces count as one.
func expectShown(t *testing.T, l *harness.Line, request string, patterns ...string) {
	t.Helper()
	text := l.Ask(request)
	if size, ok := strings.CutPrefix(text, "DATA "); ok {
		n, _ := strconv.Atoi(size)
		text = l.ReadN(n + len("\r\n"))[:n]
	}
	if !utf8.ValidString(text) || strings.ContainsFunc(text, func(r rune) bool { return r != '\n' && !unicode.IsGraphic(r) }) {
		t.Errorf("%q: the response has control codes: %q", request, text)
	}
	for _, pattern := range patterns {
		if !regexp.MustCompile("(?m)" + pattern).MatchString(regexp.MustCompile(" +").ReplaceAllString(text, " ")) {
			t.Errorf("%q: %s is missing in\n%s", request, pattern, text)
		}
	}
}

func TestShowAnswersAtEveryBroker(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		scenario.Ask(t, c.Broker(1), "TOPIC CREATE orders partitions=52", "+OK")
		scenario.Ask(t, c.Broker(1), "SEND orders/51 a", "+OK")
		member := c.Broker(1).Line()
		scenario.ExpectOK(t, member, `CONNECT {"verbose":true,"name":"a\u001b[2J\u009b\u202e\t"}`)
		scenario.JoinAlone(t, member, "billing", "orders")
		const name = `a\\x1b\[2J\\u009b\\u202e\\t`
		for id := 1; id <= 3; id++ {
			l := c.Broker(id).Line()
			expectShown(t, l, "SHOW topics", `^orders 52 1 `)
			expectShown(t, l, "SHOW topic orders", `^ partitioner murmur2$`, `^partitions left: 2; continue with SHOW topic orders page=2$`)
			expectShown(t, l, "SHOW topic orders page=2", `^ 51 \d \d,\d,\d 1,2,3 0 1 `)
			expectShown(t, l, "SHOW groups", `^billing 1 \d+ 1$`)
			expectShown(t, l, "SHOW group billing page=2", `^orders/51 \S+ (0|no commit yet) 1 1 `)
			expectShown(t, l, "SHOW group billing", ` connected 52 orders .*`+name)
			expectShown(t, l, "SHOW group biling", `^-ERR UNKNOWN_GROUP .*did you mean SHOW group billing\?`)
			expectShown(t, l, "SHOW topic \u009b\u202e\xff", `^-ERR .*\\u009b\\u202e\\xff`)
			expectShown(t, l, "SHOW clients [2J", name)
			expectShown(t, l, "SHOW cluster", `^3 \S+ running `)
			expectShown(t, l, "SHOW plugins", `^storage/filelog `)
			expectShown(t, l, "SHOW bridges", `^no bridges$`)
			expectShown(t, l, "SHOW problems fail", `^no problems match`)
		}
	})
}

func TestShowReportsWhatAStoppedBrokerLeavesUnavailable(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		first, second := scenario.AddLeader(t, sim.Start(t, scenario.Options(1)))
		scenario.Ask(t, first, "TOPIC CREATE t partitions=30", "+OK t")
		second.Kill()
		l := first.Line()
		expectShown(t, l, "SHOW topics", `OFFLINE PARTITIONS$`, `^the records and sizes of offline partitions are missing`)
		expectShown(t, l, "SHOW topic t", ` 2 STORAGE_UNAVAILABLE`, `^t/\d+ is unavailable: `)
		expectShown(t, l, "SHOW clients", `^the clients of these brokers are missing.*: 2$`)
		expectShown(t, l, "SHOW problems", `\A`+answer.FindingFail+` cluster `)
	})
}
