package command

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"strings"
	"unicode"

	"github.com/trunkline-mq/trunkline/internal/admin/typo"
	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// spellings has the requests for the first words of the CLI's commands, and for other words that people try.
var spellings = map[string]string{
	"ls": "SHOW topics", "list": "SHOW topics", "topics": "SHOW topics", "topic ls": "SHOW topics", "topic show": "SHOW topic",
	"groups": "SHOW groups", "group ls": "SHOW groups", "group show": "SHOW group", "lag": "SHOW group",
	"plugins": "SHOW plugins", "plugin ls": "SHOW plugins", "bridges": "SHOW bridges", "bridge ls": "SHOW bridges",
	"clients": "SHOW clients", "client": "SHOW clients", "client ls": "SHOW clients", "doctor": "SHOW problems", "problems": "SHOW problems",
	"status": "SHOW cluster", "brokers": "SHOW cluster", "cluster ls": "SHOW cluster", "cluster status": "SHOW cluster",
	"topic offsets": "OFFSETS", "transaction": "TXN", "kv": "BUCKET", "users": "USER LIST", "login": "AUTH",
	"whoami": "USER INFO", "user whoami": "USER INFO", "user passwd": "USER ALTER", "user test-token": "USER TEST",
	"exit": "QUIT", "logout": "QUIT", "q": "QUIT", "?": "HELP", "man": "HELP",
}

// shellOnly has the commands of the CLI that no request replaces.
var shellOnly = []string{
	"bench", "completion", "context", "errors", "log", "request", "version", "topic copy", "cluster up", "bucket put", "bucket rm",
	"mirror switchover", "schedule enable", "plugin new", "plugin test", "plugin verify", "plugin install",
	"plugin rollback",
}

// synonyms has the subcommands that a word can stand for. The first that the verb has applies.
var synonyms = map[string][]string{
	"ls": {"LIST"}, "describe": {"INFO"}, "show": {"INFO"}, "set": {"ALTER"}, "edit": {"ALTER"}, "update": {"ALTER"},
	"add": {"CREATE"}, "create": {"ADD"}, "new": {"CREATE", "ADD"}, "rewind": {"SEEK"}, "reset": {"SEEK"},
	"rm": removals, "del": removals, "delete": removals, "remove": removals,
}

var removals = []string{"DELETE", "REMOVE", "CANCEL", "ABORT"}

// suggestionBytesMax limits a suggested command. In place of a longer one, the error shows the grammar.
const suggestionBytesMax = 120

// withSuggestion returns e with a hint that corrects a typing mistake in cmd, or e itself if it finds none.
func withSuggestion(cmd *line.Command, e *errcode.Error) *errcode.Error {
	isAboutWords := slices.Contains([]errcode.Code{errcode.BadVerb, errcode.BadArgs, errcode.BadSetting, errcode.BadAddress, errcode.BadName}, e.Code)
	hasOwnHint := cmd.Verb == line.Help || cmd.Verb == line.Send || cmd.Verb == line.Auth || cmd.Verb == line.Connect
	hasPayload := cmd.Payload != nil // its size is not among the arguments
	if hasOwnHint || hasPayload || !isAboutWords && !errors.Is(e, line.ErrTextForSize) {
		return e
	}
	hint := suggest(wordsOf(cmd))
	if hint == "" {
		return e
	}
	return errcode.Wrap(e.Code, e.Err, e.What, hint)
}

// RefuseFlags refuses a typed command that would take a flag of the CLI for the name of a new group or topic.
func RefuseFlags(cmd *line.Command) *errcode.Error {
	joins := cmd.Verb == line.Sub || cmd.Verb == line.Join || cmd.Verb == line.Consume
	manages := cmd.Verb == line.Topic || cmd.Verb == line.Group
	for _, arg := range cmd.Args {
		if joins && bytes.HasPrefix(arg, []byte("--")) || manages && string(arg) == "--help" {
			return badArgs(cmd.Verb, "%q is a flag of the CLI", errcode.Clip(arg))
		}
	}
	return nil
}

func wordsOf(cmd *line.Command) []string {
	words := []string{cmp.Or(string(cmd.Word), cmd.Verb.String())}
	for _, arg := range cmd.Args {
		words = append(words, string(arg))
	}
	return words
}

// suggest returns the hint for the words of a refused command, or "" if the error's own hint is as good.
func suggest(typed []string) string {
	words := withoutProgram(typed)
	if at := slices.IndexFunc(words, func(word string) bool { return word == "--help" || word == "-h" }); at >= 0 || len(words) == 0 {
		name, _ := respell(words[:max(at, 0)])
		return "did you mean " + strings.TrimSpace("HELP "+name) + "?"
	}
	for _, start := range startsOf(words) {
		if slices.Contains(shellOnly, start) {
			return "run trunkline " + start + " in a shell"
		}
	}
	name, given := respell(words)
	if name == "" {
		return ""
	}
	name, args, option := correctArgs(name, given)
	meant := slices.Concat(strings.Fields(name), args)
	hasSameArgs := slices.EqualFunc(typed[1:], meant[1:], strings.EqualFold)
	isSameRequest := strings.EqualFold(name, strings.Join(typed[:min(len(typed), len(meant)-len(args))], " "))
	switch {
	case isSameRequest && option != "" && !slices.ContainsFunc(given, isFlag):
		return "did you mean " + option + "?"
	case isSameRequest && hasSameArgs:
		return ""
	case hasSameArgs && line.Nearest([]byte(typed[0])).String() == name && isComplete(name, args):
		return "" // the parser has suggested the verb
	case isComplete(name, args) && isRepeatable(meant):
		hint := "did you mean " + strings.Join(meant, " ") + "?"
		if name == "SUB" { // a SUB with a sid that is in use has no effect, and no error
			hint += " Each subscription needs its own number"
		}
		return hint
	case isSameRequest || len(subcommandsOf(name)) > 0:
		return "HELP " + name + " shows the arguments"
	}
	return "did you mean " + rowsOf(requestRow, name)[0].form + "?"
}

// withoutProgram removes the name of the CLI and its server from the start of a command.
func withoutProgram(words []string) []string {
	for len(words) > 0 {
		switch first := words[0]; {
		case first == "$", first == "trunkline", strings.HasSuffix(first, "/trunkline"):
			words = words[1:]
		case len(words) > 1 && slices.Contains([]string{"-s", "--server", "--context"}, first):
			words = words[2:]
		default:
			return words
		}
	}
	return nil
}

// startsOf returns the first two words and the first word, in lower case.
func startsOf(words []string) (starts []string) {
	for n := min(len(words), 2); n > 0; n-- {
		starts = append(starts, strings.ToLower(strings.Join(words[:n], " ")))
	}
	return starts
}

// respell returns the name of the request with which words probably begin, or "", and the words after it.
func respell(words []string) (name string, args []string) {
	if len(words) == 0 {
		return "", nil
	}
	if len(words) > 1 {
		first := line.Lookup([]byte(words[0]))
		noun := strings.TrimSuffix(strings.ToUpper(words[1]), "S")
		if first == line.Unknown && subcommandOf(noun, words[0]) != "" { // as in "create topic"
			words = slices.Concat([]string{noun, words[0]}, words[2:])
		} else if verb := line.Nearest([]byte(words[0])).String(); first == line.Unknown && subcommandOf(verb, words[1]) != "" { // as in "topics ls"
			words = slices.Concat([]string{verb}, words[1:])
		}
	}
	name, args = line.Lookup([]byte(words[0])).String(), words[1:]
	if name == line.Unknown.String() {
		name = line.Nearest([]byte(words[0])).String()
	}
	for _, start := range startsOf(words) {
		if request, ok := spellings[start]; ok {
			name, args = request, words[len(strings.Fields(start)):]
			break
		}
	}
	if len(rowsOf(requestRow, name)) == 0 {
		return "", nil
	}
	if len(args) > 0 {
		if word := subcommandOf(name, args[0]); word != "" {
			return name + " " + word, args[1:]
		}
	}
	return name, args
}

// subcommandOf returns the subcommand of a verb that word probably stands for, or "".
func subcommandOf(verb, word string) string {
	all := subcommandsOf(verb)
	for _, meant := range slices.Concat([]string{strings.ToUpper(word)}, synonyms[strings.ToLower(word)]) {
		if slices.Contains(all, meant) {
			return meant
		}
	}
	if request, ok := strings.CutPrefix(spellings[strings.ToLower(word)], verb+" "); ok { // as in "show brokers"
		return request
	}
	return nearestWord(word, all)
}

// nearestWord returns the word among known that differs from word by its case or by typing errors, or that begins with it.
func nearestWord(word string, known []string) string {
	word = strings.ToLower(word)
	lower := make([]string, len(known))
	for i, other := range known {
		lower[i] = strings.ToLower(other)
	}
	at := slices.Index(lower, typo.Nearest(word, lower, min(len(word)/5+1, 2)))
	if at < 0 && len(word) >= 3 {
		at = slices.IndexFunc(lower, func(other string) bool { return strings.HasPrefix(other, word) })
	}
	if at < 0 {
		return ""
	}
	return known[at]
}

func isFlag(word string) bool {
	return strings.HasPrefix(word, "--") || len(word) == 2 && word[0] == '-' && unicode.IsLetter(rune(word[1]))
}

// correctArgs returns the request and the arguments that were probably meant. option is the correct name of the first
// misspelt option, or "".
func correctArgs(name string, given []string) (_ string, args []string, option string) {
	if name == "PUB" || name == "HPUB" || name == "SEND" {
		hasText := len(given) > 1 && strings.Trim(given[len(given)-1], "0123456789") != ""
		switch {
		case name != "SEND" && slices.ContainsFunc(given, isFlag): // SEND would store the flags as text
			return "SEND", nil, ""
		case hasText:
			return "SEND", given, ""
		}
		return name, given, ""
	}
	known := optionsOf(name)
	args, options := convertFlags(given)
	args = append(args, options...)
	for i, arg := range args {
		key, value, isOption := strings.Cut(arg, "=")
		if strings.HasPrefix(key, partitioning.Prefix) { // only the plugin knows its names
			continue
		}
		if meant := nearestWord(key, known); isOption && meant != "" && meant != key {
			args[i] = meant + "=" + value
			option = cmp.Or(option, meant)
		}
	}
	switch group, isGroup := strings.CutPrefix(strings.Join(options, " "), "group="); {
	case name == "SUB" && isGroup && len(options) == 1:
		return "CONSUME", slices.Concat([]string{group}, args[:len(args)-1]), ""
	case name == "SUB" && len(args) == 1:
		args = append(args, "1")
	}
	return name, args, option
}

// optionsOf returns the keys that a request accepts as key=value.
func optionsOf(name string) []string {
	keys := namesOf(keyKinds[name])
	for _, r := range rowsOf(requestRow, name) {
		for word := range strings.FieldsSeq(r.form) {
			if key, _, ok := strings.Cut(strings.TrimLeft(word, "["), "="); ok && key != "key" {
				keys = append(keys, key)
			}
		}
	}
	return keys
}

// convertFlags separates the flags of the CLI from the other words, and writes them as key=value.
func convertFlags(words []string) (others, options []string) {
	for i := 0; i < len(words); i++ {
		if !isFlag(words[i]) {
			others = append(others, words[i])
			continue
		}
		key, value, hasValue := strings.Cut(strings.TrimLeft(words[i], "-"), "=")
		key = strings.ReplaceAll(key, "-", "_")
		isSwitch := slices.Contains([]string{"yes", "y", "json", "all", "dry_run", "force", "repeat", "unclean", "admin", "token", "deny"}, key)
		if !hasValue && !isSwitch && i+1 < len(words) && !isFlag(words[i+1]) {
			i++
			value = words[i]
		}
		switch key {
		case "yes", "y", "json": // the protocol asks no questions
		case "all":
			options = append(options, key)
		case "set", "count", "c":
			options = append(options, value)
		default:
			options = append(options, key+"="+cmp.Or(value, "true"))
		}
	}
	return others, slices.DeleteFunc(options, func(option string) bool { return option == "" })
}

// isComplete reports whether a request accepts these arguments, as far as that is known without the server.
func isComplete(name string, args []string) bool {
	cmd := &line.Command{Args: bytes.Fields([]byte(name + " " + strings.Join(args, " ")))}
	cmd.Verb = line.Lookup(cmd.Args[0])
	cmd.Args = cmd.Args[1:]
	var err *errcode.Error
	switch cmd.Verb {
	case line.Get:
		_, err = ParseGet(cmd, false)
	case line.Sub:
		_, err = ParseSub(cmd, false)
	case line.Backup:
		_, err = ParseBackup(cmd)
	case line.Help:
		_, err = Help(cmd)
	case line.Topic, line.Group, line.Offsets, line.Committed, line.Txn, line.Schedule, line.Bucket, line.Tier, line.Mirror, line.Cluster,
		line.Plugin, line.Bridge, line.User, line.ACL:
		_, err = ParseAdmin(cmd)
	default:
		return len(subcommandsOf(name)) == 0 && slices.ContainsFunc(rowsOf(requestRow, name), func(r row) bool { return r.fits(len(args)) })
	}
	return err == nil
}

// fits reports whether the grammar of a request allows n arguments.
func (r row) fits(n int) bool {
	fields := strings.Fields(strings.TrimPrefix(r.form, r.name))
	required := 0
	for _, field := range fields {
		if !strings.HasPrefix(field, "[") && !strings.HasSuffix(field, "]") {
			required++
		}
	}
	isOpenEnded := strings.Contains(r.form, "…") || r.name == "SEND" || r.name == "AUTH"
	return n >= required && (n <= len(fields) || isOpenEnded)
}

// isRepeatable reports whether an error can contain a command unchanged. It must be short and printable, and have no secret.
func isRepeatable(words []string) bool {
	text := strings.Join(words, " ")
	hasSecret := words[0] == "AUTH" || words[0] == "CONNECT" || strings.HasPrefix(text, "USER TEST") || words[0] == "USER" && len(words) > 3
	hasSecret = hasSecret || strings.Contains(text, "password=") || strings.Contains(text, "token=")
	isAltered := func(r rune) bool { return !unicode.IsPrint(r) || r == '\'' || r == unicode.ReplacementChar }
	return !hasSecret && len(text) <= suggestionBytesMax && !strings.ContainsFunc(text, isAltered)
}
