package command

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/topicsetting"
)

// helpColumns is the width of a page. Some terminals break a line that fills all 80 columns.
const helpColumns = 79

// everyday has the examples on the first page.
var everyday = []string{
	"SEND orders hello world", "GET orders", "SUB orders 1", "CONSUME billing orders", "COMMIT billing", "SHOW topics", "SHOW group billing",
	"TOPIC CREATE orders partitions=3", "GROUP SEEK billing orders@earliest",
}

// examples has the further examples. The page of a request shows those that begin with its name.
var examples = []string{
	"SEND orders#anna two coffees", "SEND orders/0 hello", "GET orders/0@5 100", "GET orders@-3",
	"SUB orders@earliest 2", "SUB shop.> 3", "UNSUB 1", "PUB orders 5\nhello",
	"CONSUME billing shop.> member=worker-1", "COMMIT billing orders/0@16", "COMMIT billing 3 orders/0@17", "LEAVE billing",
	"JOIN billing orders session=30s", "ACCEPT billing 4", "COMMITTED billing orders", "SHOW topic orders",
	"TOPIC CREATE prices cleanup=compact", "TOPIC ALTER orders retention.time=1d", "TOPIC TRIM orders/0@5",
	"GROUP CREATE audit start=latest", "GROUP ALTER audit inactive_threshold=7d", "GROUP SEEK billing orders@1h dry_run=true",
	"GROUP REDRIVE mails:senders", "CLUSTER ELECT orders/0 unclean=true dry_run=true", "CLUSTER DRAIN 3 dry_run=true",
	"CLUSTER MOVE orders/0 to=4,2,1", "PLUGIN INFO partitioner/murmur2", "PLUGIN RELOAD partitioner/murmur2", "MIRROR PROMOTE old orders",
	"TIER ATTACH orders as=old", "BUCKET KEYS config prefix=shop.", "BUCKET GET config shop.colour", "SCHEDULE CANCEL JOBS later.1.jobs.mail",
	"USER ADD root admin=true password=correct%20horse", "USER ALTER shop token=true bytes_in=1MiB",
	"ACL ADD shop produce,consume topic:orders.>", "ACL TEST shop consume topic:orders.eu", "TXN INFO billing-1 7", "BEGIN id=billing-1",
	"METADATA orders", "OFFSETS orders@1h", "LOCATE orders 12\n5:alice3:bob", "FETCH orders/0@0 max=1MiB wait=500ms",
	`CONNECT {"verbose":false}`, "AUTH alice correct horse", "HELP TOPIC CREATE", "HELP retention.time",
}

// helpPages returns the pages by their names in lower case. The first page has the empty name.
var helpPages = sync.OnceValue(func() map[string]string {
	pages := map[string]string{
		"":          firstPage(),
		"settings":  keyList(topicSettingRow) + "\n" + keyList(groupSettingRow),
		"addresses": formsPage("An address names a topic. HELP positions explains what can follow the @.", addressRow),
		"positions": formsPage("A start position follows the @ of an address. Reading starts at:", positionRow),
	}
	add := func(name, text string) {
		name = strings.ToLower(name)
		if pages[name] != "" { // the name has two meanings
			pages[name] += "\n"
		}
		pages[name] += text
	}
	for _, name := range namesOf(requestRow) {
		add(name, requestPage(name))
	}
	for _, r := range slices.Concat(rowsOf(topicSettingRow, ""), rowsOf(groupSettingRow, ""), rowsOf(userOptionRow, "")) {
		add(r.name, keyPage(r))
	}
	return pages
})

// Help returns the answer to HELP [name].
func Help(cmd *line.Command) (string, *errcode.Error) {
	name := strings.Join(wordsOf(cmd)[1:], " ")
	if strings.HasPrefix(name, partitioning.Prefix) {
		name = topicsetting.PartitionerKeys
	}
	if page, ok := helpPages()[strings.ToLower(name)]; ok {
		return page, nil
	}
	hint := "HELP lists the verbs"
	if near := nearestPage(name); near != "" {
		hint = "did you mean HELP " + near + "?"
	}
	if len(cmd.Args) > 1 {
		return "", errcode.New(errcode.BadArgs, fmt.Sprintf("there is no request %q", errcode.Clip(name)), hint)
	}
	return "", errcode.New(errcode.BadVerb, "there is no verb "+errcode.Clip(name), hint)
}

// nearestPage returns the name of the page that was probably meant, or "".
func nearestPage(name string) string {
	request, _ := respell(strings.Fields(name))
	if strings.Contains(name, " ") {
		return request
	}
	key, _, _ := strings.Cut(name, "=")
	keys := slices.Concat(namesOf(topicSettingRow), namesOf(groupSettingRow), namesOf(userOptionRow))
	near := nearestWord(key, slices.Concat(namesOf(requestRow), keys, []string{"settings", "addresses", "positions"}))
	option := pageWith(func(r row) bool { return strings.Contains(r.form, "["+strings.ToLower(key)+"=") })
	mention := pageWith(func(r row) bool { return slices.Contains(strings.Fields(r.text()), strings.ToUpper(key)) }) // such as ASSIGN
	return cmp.Or(option, near, mention, request)
}

// pageWith returns the name of the first request that matches, or "".
func pageWith(matches func(row) bool) string {
	requests := rowsOf(requestRow, "")
	if at := slices.IndexFunc(requests, matches); at >= 0 {
		return requests[at].name
	}
	return ""
}

// requestOf returns the name of the request in a command that is spelt correctly.
func requestOf(command string) string {
	words := strings.Fields(command)
	if len(words) > 1 && slices.Contains(subcommandsOf(words[0]), words[1]) {
		return words[0] + " " + words[1]
	}
	return words[0]
}

func firstPage() string {
	var page string
	for _, example := range everyday {
		page += wrap(fmt.Sprintf("%-36s", example), rowsOf(requestRow, requestOf(example))[0].summary())
	}
	verbs := slices.DeleteFunc(namesOf(requestRow), func(name string) bool { return strings.Contains(name, " ") })
	return page + "\n" + wrap("Verbs: ", strings.Join(verbs, " ")) + `
HELP <verb> explains a verb, as in HELP SEND or HELP TOPIC CREATE.
HELP settings lists the settings of topics and groups.
HELP addresses and HELP positions explain orders#key and orders/0@-5.
`
}

// requestPage explains a verb or a subcommand.
func requestPage(name string) string {
	var page string
	rows := rowsOf(requestRow, name)
	for i, r := range rows {
		page += wrap("", r.form)
		if i+1 == len(rows) || rows[i+1].text() != r.text() {
			page += wrap("  ", r.text())
		}
	}
	if words := subcommandsOf(name); len(words) > 0 {
		width := len(slices.MaxFunc(words, func(a, b string) int { return len(a) - len(b) }))
		for _, word := range words {
			page += wrap(fmt.Sprintf("  %s %-*s  ", name, width, word), rowsOf(requestRow, name+" "+word)[0].summary())
		}
		page += fmt.Sprintf("For the arguments, type HELP and both words, as in HELP %s %s.\n", name, words[0])
	}
	label := "Example: "
	for _, example := range slices.Concat(everyday, examples) {
		if requestOf(example) != name {
			continue
		}
		for text := range strings.SplitSeq(example, "\n") {
			page += label + text + "\n"
			label = strings.Repeat(" ", len(label))
		}
	}
	if strings.Contains(rows[0].form, "<address>") || strings.Contains(rows[0].form, "<position>") {
		page += "See also HELP addresses and HELP positions.\n"
	}
	if kind, ok := keyKinds[name]; ok {
		page += "\n" + keyList(kind)
	}
	return page
}

// keyList lists the settings or options of a kind.
func keyList(kind rowKind) string {
	names := namesOf(kind)
	return fmt.Sprintf("The %ss, which HELP explains, as in HELP %s:\n", kind, names[0]) + wrap("  ", strings.Join(names, " "))
}

// keyPage explains a setting or an option.
func keyPage(r row) string {
	page := fmt.Sprintf("%s=<value> (%s)\n", r.name, r.kind) + wrap("  ", r.text())
	if r.kind == userOptionRow {
		return page
	}
	page += wrap("  Values:  ", r.cells[1])
	if r.cells[0] != "" {
		page += wrap("  Default: ", r.cells[0])
	}
	return page
}

// formsPage explains the forms of an address or a position.
func formsPage(title string, kind rowKind) string {
	page := title + "\n"
	for _, r := range rowsOf(kind, "") {
		text := r.cells[0]
		if kind == addressRow && r.text() != "both" {
			text += " (only for " + r.text() + ")"
		}
		page += wrap(fmt.Sprintf("  %-22s", r.form), text)
	}
	return page
}

// wrap breaks text into lines. The first line begins with label, and the others are indented as far.
func wrap(label, text string) string {
	var lines string
	last, gap := label, ""
	for word := range strings.FieldsSeq(text) {
		if gap != "" && utf8.RuneCountInString(last+gap+word) > helpColumns {
			lines += last + "\n"
			last, gap = strings.Repeat(" ", cmp.Or(len(label), 4)), ""
		}
		last += gap + word
		gap = " "
	}
	return lines + last + "\n"
}
