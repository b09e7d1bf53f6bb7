package command

import (
	"html"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/trunkline-mq/trunkline/docs/reference"
	"github.com/trunkline-mq/trunkline/protocol"
)

// rowKind says what a row of the reference describes.
type rowKind string

const (
	requestRow      rowKind = "request"
	topicSettingRow rowKind = "topic setting"
	groupSettingRow rowKind = "group setting"
	userOptionRow   rowKind = "user option"
	addressRow      rowKind = "address"
	positionRow     rowKind = "position"
)

// row is a row of a table in the reference, without its Markdown.
type row struct {
	kind  rowKind
	name  string   // such as "TOPIC CREATE" or "retention.time"
	form  string   // the grammar of a request; otherwise the name
	cells []string // the columns after the first
}

// text returns the description, which is the last column.
func (r row) text() string { return r.cells[len(r.cells)-1] }

// summary returns the first sentence of the description.
func (r row) summary() string {
	first, _, _ := strings.Cut(r.text(), ". ")
	return strings.TrimSuffix(first, ".") + "."
}

// referenceRows returns the rows that HELP prints, in the order of the pages. The keys of the maps are the titles of the
// tables' first columns.
var referenceRows = sync.OnceValue(func() []row {
	topics, groups, _ := strings.Cut(reference.Settings, "\n## Groups\n")
	var all []row
	all = appendRows(all, protocol.Spec, map[string]rowKind{"Request": requestRow, "Address": addressRow, "Start position": positionRow})
	all = appendRows(all, protocol.Admin, map[string]rowKind{"Request": requestRow, "Option": userOptionRow})
	all = appendRows(all, protocol.Groups, map[string]rowKind{"Request": requestRow})
	all = appendRows(all, topics, map[string]rowKind{"Setting": topicSettingRow})
	return appendRows(all, groups, map[string]rowKind{"Setting": groupSettingRow})
})

// appendRows appends a row for each code span in the first column of a page's tables. It skips the requests that an
// earlier page has described.
func appendRows(all []row, page string, kinds map[string]rowKind) []row {
	link := regexp.MustCompile(`\[(` + "`[^`]*`" + `|[^\[\]]*)\]\([^)]*\)`)
	code := regexp.MustCompile("`([^`]+)`")
	name := regexp.MustCompile(`^\S+( [A-Za-z-]+\b)?`) // with the subcommand, if there is one
	plain := strings.NewReplacer("`", "", `\|`, "|")
	earlier := all
	var kind rowKind
	isHeader := true
	for text := range strings.Lines(page) {
		if !strings.HasPrefix(text, "|") {
			isHeader = true
			continue
		}
		cells := strings.Split(strings.TrimSuffix(strings.TrimPrefix(strings.TrimSpace(text), "| "), " |"), " | ")
		if isHeader {
			kind = kinds[cells[0]]
			isHeader = false
		}
		if kind == "" || len(cells) < 2 {
			continue
		}
		forms := code.FindAllStringSubmatch(cells[0], -1)
		for i, cell := range cells {
			cells[i] = html.UnescapeString(plain.Replace(link.ReplaceAllString(cell, "$1")))
		}
		for _, span := range forms {
			form := plain.Replace(span[1])
			r := row{kind: kind, name: name.FindString(form), form: form, cells: cells[1:]}
			if !slices.ContainsFunc(earlier, func(old row) bool { return old.kind == kind && old.name == r.name }) {
				all = append(all, r)
			}
		}
	}
	return all
}

// rowsOf returns the rows of a kind. If name is not empty, it returns only those with that name, in any case.
func rowsOf(kind rowKind, name string) (found []row) {
	for _, r := range referenceRows() {
		if r.kind == kind && (name == "" || strings.EqualFold(r.name, name)) {
			found = append(found, r)
		}
	}
	return found
}

// namesOf returns the names of the rows of a kind, each once.
func namesOf(kind rowKind) (names []string) {
	for _, r := range rowsOf(kind, "") {
		names = append(names, r.name)
	}
	return slices.Compact(names)
}

// subcommandsOf returns the subcommands of a verb, as the reference spells them.
func subcommandsOf(verb string) (words []string) {
	for _, name := range namesOf(requestRow) {
		if word, ok := strings.CutPrefix(name, verb+" "); ok {
			words = append(words, word)
		}
	}
	return words
}

// keyKinds has the kind of keys that a request accepts as key=value.
var keyKinds = map[string]rowKind{
	"TOPIC CREATE": topicSettingRow, "TOPIC ALTER": topicSettingRow,
	"GROUP CREATE": groupSettingRow, "GROUP ALTER": groupSettingRow,
	"USER ADD": userOptionRow, "USER ALTER": userOptionRow,
}
