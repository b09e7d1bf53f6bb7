package command

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/topicsetting"
)

func help(name string) (string, *errcode.Error) {
	return Help(&line.Command{Verb: line.Help, Args: bytes.Fields([]byte(name))})
}

// reachablePages follows all words and pairs of words from the first page, and returns the pages by name in lower case.
func reachablePages() map[string]string {
	pages := map[string]string{}
	for queue := []string{""}; len(queue) > 0; queue = queue[1:] {
		page, err := help(queue[0])
		name := strings.ToLower(queue[0])
		if err != nil || pages[name] != "" {
			continue
		}
		pages[name] = strings.Join(strings.Fields(page), " ")
		words := strings.Fields(strings.ToLower(page))
		for i, word := range words {
			for _, next := range []string{word, strings.Join(words[i:min(i+2, len(words))], " ")} {
				if helpPages()[next] != "" {
					queue = append(queue, next)
				}
			}
		}
	}
	return pages
}

// listIn returns the names that an error lists.
func listIn(t *testing.T, command, prefix string) []string {
	t.Helper()
	_, err := parse(command)
	list, ok := strings.CutPrefix(err.Hint, prefix)
	if !ok {
		t.Fatalf("%s: %v has no list", command, err)
	}
	return strings.Fields(strings.NewReplacer(",", "", "=", "", " or ", " ").Replace(list))
}

func TestHelpLeadsToEveryVerbSubcommandAndSetting(t *testing.T) {
	pages := reachablePages()
	expect := func(name string, texts ...string) {
		t.Helper()
		for _, text := range texts {
			if page := pages[strings.ToLower(name)]; !strings.Contains(page, text) {
				t.Errorf("HELP %s lacks %q: %q", name, text, page)
			}
		}
	}
	for v := line.Connect; v.String() != "?"; v++ {
		usage, _, _ := strings.Cut(v.Usage(), ", or ")
		switch list := regexp.MustCompile(`^[A-Z]+ ([\w|-]+) …`).FindStringSubmatch(usage); {
		case list != nil:
			for word := range strings.SplitSeq(list[1], "|") {
				expect(v.String(), v.String()+" "+word)
				expect(v.String()+" "+word, v.String()+" "+word)
			}
		case v == line.Connect: // its usage is an example
			expect("CONNECT", "CONNECT {json}")
		case v.Offered():
			expect(v.String(), usage)
		}
	}
	for _, s := range topicsetting.All() {
		expect(s.Key, "(topic setting)", s.Effect, s.Range, s.Default)
	}
	for _, key := range listIn(t, "GROUP CREATE g ?=1", "there are ") {
		expect(key, "(group setting)", "Values: ")
	}
	for key, value := range group.DefaultSettings().Text() {
		expect(key, "Default: "+value)
	}
	for _, key := range listIn(t, "USER ADD u ?=1", "use ") {
		expect(key, "(user option)")
	}
	for action, usage := range moveUsage {
		for _, option := range regexp.MustCompile(`\w+=`).FindAllString(usage, -1) {
			expect("CLUSTER "+string(action), option)
		}
	}
	expect("addresses", "orders#anna", "orders/2@17")
	expect("positions", "earliest", "1h")
	expect("tier", "TIER ATTACH", "(topic setting)")
}

func TestHelpPagesFitAScreen(t *testing.T) {
	const linesMax = 24 - 4 // the command, DATA, the blank line after the text, and the cursor
	for name, page := range helpPages() {
		lines := slices.Collect(strings.Lines(page))
		isTooWide := slices.ContainsFunc(lines, func(text string) bool { return utf8.RuneCountInString(text) > 80 })
		if len(lines) > linesMax || isTooWide || strings.Contains(page, "`") || strings.Contains(page, "](") {
			t.Errorf("HELP %s has %d lines, a wide line or Markdown:\n%s", name, len(lines), page)
		}
	}
}

func TestHelpDescribesOnlyRequestsThatExist(t *testing.T) {
	for _, name := range namesOf(requestRow) {
		verb, word, _ := strings.Cut(name, " ")
		v := line.Lookup([]byte(verb))
		isListed := slices.Contains(strings.FieldsFunc(v.Usage(), func(r rune) bool { return r == ' ' || r == '|' }), word)
		if !v.Offered() || word != "" && !isListed && v != line.Bridge { // its usage leaves out the requests that only bridges send
			t.Errorf("the reference describes %s", name)
		}
	}
}

// refusalOf returns the error with which the parsers refuse a command, or nil.
func refusalOf(text string) (*line.Command, *errcode.Error) {
	p := line.NewParser(line.Limits{ControlLine: 4096, Payload: 4096})
	p.Advance(copy(p.Buffer(), text+"\n"))
	cmd := new(line.Command)
	ok, fatal := p.Next(cmd)
	switch {
	case fatal != nil:
		return cmd, errcode.From(fatal, errcode.BadSize)
	case !ok || p.Buffered() > 0:
		return cmd, errcode.New(errcode.BadSize, "the size is wrong", "count again")
	case cmd.Err != nil:
		return cmd, cmd.Err
	}
	err := RefuseFlags(cmd)
	if err != nil {
		return cmd, err
	}
	switch cmd.Verb {
	case line.Send, line.Pub, line.HPub:
		_, err = PublishAddress(cmd, false)
	case line.Get:
		_, err = ParseGet(cmd, false)
	case line.Sub:
		_, err = ParseSub(cmd, false)
	case line.Unsub:
		_, err = ParseUnsub(cmd)
	case line.Join, line.Consume:
		_, err = ParseJoin(cmd)
	case line.Begin:
		_, err = ParseBegin(cmd)
	case line.Fetch:
		_, err = ParseFetch(cmd)
	case line.Locate:
		_, err = ParseLocate(cmd)
	case line.Connect:
		_, err = ParseConnect(cmd.Args)
	case line.Help:
		_, err = Help(cmd)
	case line.Backup:
		_, err = ParseBackup(cmd)
	case line.Show:
		_, err = ParseShow(cmd)
	case line.Commit:
		if IsCommitThrough(cmd) {
			_, err = ParseCommitThrough(cmd)
		} else {
			_, _, err = ParseCommit(cmd)
		}
	case line.Accept, line.Leave, line.Auth, line.Quit:
		name := requestOf(strings.Join(append([]string{cmd.Verb.String()}, wordsOf(cmd)[1:]...), " "))
		if !isComplete(name, wordsOf(cmd)[len(strings.Fields(name)):]) {
			err = badArgs(cmd.Verb, "the arguments do not fit the grammar")
		}
	default:
		_, err = ParseAdmin(cmd)
	}
	return cmd, err
}

func TestHelpExamplesParse(t *testing.T) {
	for _, example := range slices.Concat(everyday, examples) {
		if _, err := refusalOf(example); err != nil {
			t.Errorf("%q: %v", example, err)
		}
		first, _, _ := strings.Cut(example, "\n")
		if page, _ := help(requestOf(example)); !strings.Contains(page, " "+first+"\n") {
			t.Errorf("no page shows %q", example)
		}
	}
}
