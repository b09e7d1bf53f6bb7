package command

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/admin/typo"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// ShowRows is the number of rows on one page of a list.
const ShowRows = 50

// showViews are the words that may follow SHOW.
var showViews = []string{"topics", "topic", "groups", "group", "cluster", "plugins", "bridges", "clients", "problems"}

// Show is a request for a table.
type Show struct {
	View string // one of showViews
	Word string // the name of the topic or group, or the filter of a list; empty: no filter
	Page int    // counted from 1
}

// ParseShow parses SHOW.
func ParseShow(cmd *line.Command) (Show, *errcode.Error) {
	var args []string
	for _, arg := range cmd.Args { // suggested commands are quoted for a shell, but telnet passes the backslashes on
		if word := strings.ReplaceAll(string(arg), `\`, ""); word != "" {
			args = append(args, word)
		}
	}
	if len(args) == 0 {
		return Show{}, errcode.New(errcode.BadArgs, "SHOW names nothing to show", "use "+showChoices)
	}
	s := Show{View: strings.ToLower(args[0]), Page: 1}
	if !slices.Contains(showViews, s.View) {
		return s, unknownView(args)
	}
	args = args[1:]
	if last := len(args) - 1; last >= 0 && s.View != "cluster" {
		if number, ok := strings.CutPrefix(strings.ToLower(args[last]), "page="); ok {
			page, err := strconv.ParseUint(number, 10, 24) // so few bits that a row number cannot overflow
			if err != nil || page == 0 {
				return s, errcode.New(errcode.BadArgs, fmt.Sprintf("%.64q is not a page", number), "pages are counted from page=1")
			}
			s.Page = int(page)
			args = args[:last]
		}
	}
	switch {
	case s.View == "cluster" && len(args) > 0:
		return s, errcode.New(errcode.BadArgs, "SHOW cluster takes no arguments", "use SHOW cluster")
	case s.isNamed() && len(args) != 1:
		return s, errcode.New(errcode.BadArgs, fmt.Sprintf("SHOW %s takes one name", s.View),
			fmt.Sprintf("use SHOW %s <name>, or SHOW %[1]ss for a list", s.View))
	case len(args) > 1:
		return s, errcode.New(errcode.BadArgs, fmt.Sprintf("SHOW %s takes one filter", s.View), fmt.Sprintf("use SHOW %s [<filter>] [page=<n>]", s.View))
	}
	s.Word = strings.Join(args, "")
	return s, nil
}

const showChoices = "SHOW topics, topic <name>, groups, group <name>, cluster, plugins, bridges, clients or problems"

// unknownView returns the error for arguments that begin with a misspelt view, or with a name.
func unknownView(args []string) *errcode.Error {
	word := errcode.Clip(args[0])
	hint := fmt.Sprintf("for a topic use SHOW topic %s, or else use %s", errcode.Quote(word), showChoices)
	views := showViews
	if len(args) > 1 { // with a name, the singular wins a tie
		views = slices.Concat([]string{"topic", "group"}, views)
	}
	if near := typo.Nearest(strings.ToLower(word), views, 2); near != "" {
		meant := Show{View: near}
		if len(args) > 1 && near != "cluster" {
			meant.Word = errcode.Clip(args[1])
		}
		hint = "did you mean " + meant.String() + "?"
	}
	return errcode.New(errcode.BadArgs, fmt.Sprintf("SHOW %q is not known", word), hint)
}

// isNamed reports whether the view describes one topic or group.
func (s Show) isNamed() bool { return s.View == "topic" || s.View == "group" }

// String returns the command.
func (s Show) String() string {
	text := "SHOW " + s.View
	if s.Word != "" {
		text += " " + errcode.Quote(s.Word)
	} else if s.isNamed() {
		text += " <name>"
	}
	if s.Page > 1 {
		text += " page=" + strconv.Itoa(s.Page)
	}
	return text
}

// Matches reports whether the filter selects a row with these texts. A filter with * or > must match a whole text, and
// both stand for any characters. Another filter may occur anywhere.
func (s Show) Matches(texts ...string) bool {
	parts := strings.Split(strings.ReplaceAll(s.Word, ">", "*"), "*")
	if len(parts) == 1 {
		parts = []string{"", s.Word, ""}
	}
	return slices.ContainsFunc(texts, func(text string) bool {
		text, found := strings.CutPrefix(text, parts[0])
		for i := 1; found && i < len(parts)-1; i++ {
			_, text, found = strings.Cut(text, parts[i])
		}
		return found && strings.HasSuffix(text, parts[len(parts)-1])
	})
}

// ShowPage returns the rows of the requested page. Unless that is the last page with rows, it also returns a line that
// says how to go on. noun names the rows, in the plural.
func ShowPage[R any](s Show, noun string, all []R) (rows []R, note string) {
	first := min((s.Page-1)*ShowRows, len(all))
	end := min(first+ShowRows, len(all))
	switch {
	case len(all) == 0 && s.Word != "" && !s.isNamed():
		note = fmt.Sprintf("no %s match %s; SHOW %s lists all", noun, errcode.Clip(s.Word), s.View)
	case len(all) == 0:
		note = "no " + noun
	case first == end:
		s.Page = (len(all) + ShowRows - 1) / ShowRows
		note = fmt.Sprintf("no more %s; the last page is %s", noun, s)
	case end < len(all):
		s.Page++
		note = fmt.Sprintf("%s left: %d; continue with %s", noun, len(all)-end, s)
		if s.Word == "" {
			note += ", or SHOW " + s.View + " <filter>"
		}
	}
	return all[first:end], note
}

// Missing returns the error for a topic or group that does not exist. names has those that the user may see.
func (s Show) Missing(err *errcode.Error, names []string) *errcode.Error {
	hint := "SHOW " + s.View + "s lists them"
	if near := typo.Nearest(s.Word, names, min(len(s.Word)/3, 3)); near != "" && near != s.Word {
		hint = fmt.Sprintf("did you mean %s? %s", Show{View: s.View, Word: near}, hint)
	}
	return errcode.New(err.Code, err.What, hint)
}

// typedAdvice has the CLI commands that have an exact equivalent in the text protocol. The commands trim and rm are
// missing on purpose, because the CLI guards them against mistakes. The first match applies.
var typedAdvice = sync.OnceValue(func() []rewrite {
	const name = `(\w[\w.:/-]*)` // without the backslashes of errcode.Quote, which only SHOW accepts
	return []rewrite{
		{regexp.MustCompile(`trunkline topic info `), "SHOW topic "},
		{regexp.MustCompile(`trunkline group (?:info|lag) (\S+)(?: --watch)?`), "SHOW group $1"},
		{regexp.MustCompile(`trunkline cluster info`), "SHOW cluster"},
		{regexp.MustCompile(`trunkline cluster moves`), "CLUSTER MOVES"},
		{regexp.MustCompile(`trunkline plugin ls`), "SHOW plugins"},
		{regexp.MustCompile(`trunkline plugin info ` + name + `$`), "PLUGIN INFO $1"},
		{regexp.MustCompile(`trunkline doctor says`), "SHOW problems says"},
		{regexp.MustCompile(`trunkline topic alter ` + name + ` --replicas (\d+) --set `), "TOPIC ALTER $1 replicas=$2 "},
		{regexp.MustCompile(`trunkline topic alter ` + name + ` --replicas `), "TOPIC ALTER $1 replicas="},
		{regexp.MustCompile(`trunkline topic alter ` + name + ` --set `), "TOPIC ALTER $1 "},
	}
})

type rewrite struct {
	cli   *regexp.Regexp
	typed string
}

// TypedAdvice replaces the CLI commands in a text by commands that can be typed on the connection, where those exist.
func TypedAdvice(text string) string {
	for _, r := range typedAdvice() {
		text = r.cli.ReplaceAllString(text, r.typed)
	}
	return text
}
