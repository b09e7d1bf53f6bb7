// Package words formats numbers and names for people.
package words

import (
	"cmp"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/dustin/go-humanize"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// Name returns a name that another program has chosen, without control characters, or "-".
func Name(name string) string {
	quoted := strconv.QuoteToGraphic(cmp.Or(name, "-"))
	return quoted[1 : len(quoted)-1]
}

// Visible returns text with the escapes of Name for everything that could control a terminal, including tabs, line ends,
// direction marks and invalid UTF-8. Quotes and backslashes stay, so a second call changes nothing.
func Visible(text string) string {
	var b strings.Builder
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		if r == utf8.RuneError || !strconv.IsGraphic(r) {
			b.WriteString(Name(text[:size]))
		} else {
			b.WriteString(text[:size])
		}
		text = text[size:]
	}
	return b.String()
}

// Records returns a number of records with its unit.
func Records(n int64) string {
	if n == 1 {
		return "1 record"
	}
	return humanize.Comma(n) + " records"
}

// Age formats seconds for people.
func Age(seconds float64) string {
	d := time.Duration(seconds * float64(time.Second))
	switch {
	case d >= 48*time.Hour:
		return strconv.Itoa(int(d/(24*time.Hour))) + "d"
	case d >= time.Minute:
		return d.Round(time.Second).String()
	}
	return d.Round(time.Second / 10).String()
}

// Brokers returns ids of brokers for a table, or "none". It leaves out answer.NoLeader.
func Brokers(ids []int32) string {
	var texts []string
	for _, id := range ids {
		if id != answer.NoLeader {
			texts = append(texts, strconv.Itoa(int(id)))
		}
	}
	return cmp.Or(strings.Join(texts, ","), "none")
}

// EachBroker returns a text such as "broker 1, broker 3".
func EachBroker(ids []int32) string {
	var names []string
	for _, id := range ids {
		names = append(names, "broker "+strconv.Itoa(int(id)))
	}
	return strings.Join(names, ", ")
}

// Some joins the first names, and counts the others.
func Some(names []string) string {
	const shown = 5
	if len(names) <= shown {
		return strings.Join(names, ", ")
	}
	return strings.Join(names[:shown], ", ") + " and " + strconv.Itoa(len(names)-shown) + " more"
}

// PartitionsOf returns the addresses of the partitions in a transaction.
func PartitionsOf(t *answer.Transaction) (all []string) {
	for _, topic := range t.Topics {
		for _, id := range topic.Partitions {
			all = append(all, topic.Topic+"/"+strconv.Itoa(int(id)))
		}
	}
	return all
}

// Estimate marks the text of a count if the count is not exact.
func Estimate(count string, isEstimate bool) string {
	if isEstimate {
		return "~" + count
	}
	return count
}
