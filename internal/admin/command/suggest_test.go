package command

import (
	"strings"
	"testing"
	"unicode"
)

// hintFor returns the hint in the response to a command, or "" if the command is valid.
func hintFor(text string) string {
	cmd, err := refusalOf(text)
	if err == nil {
		return ""
	}
	return withSuggestion(cmd, err).Hint
}

func TestSuggestedCommandsParse(t *testing.T) {
	for typed, want := range map[string]string{
		"TOPIC CRATE orders":                    "TOPIC CREATE orders",
		"tpoic crate orders partition=3":        "TOPIC CREATE orders partitions=3",
		"create topic orders":                   "TOPIC CREATE orders",
		"list groups":                           "GROUP LIST",
		"topic ls":                              "SHOW topics",
		"topics":                                "SHOW topics",
		"topics ls":                             "SHOW topics",
		"ls":                                    "SHOW topics",
		"group ls":                              "SHOW groups",
		"doctor":                                "SHOW problems",
		"show topcs":                            "SHOW topics",
		"show brokers":                          "SHOW cluster",
		"topic rm orders --yes":                 "TOPIC DELETE orders",
		"cluster rm 3 --dry-run":                "CLUSTER REMOVE 3 dry_run=true",
		"transaction ls --all":                  "TXN LIST all",
		"topic offsets orders@1h":               "OFFSETS orders@1h",
		"topic create x --partitions 3":         "TOPIC CREATE x partitions=3",
		"topic create --partitions=3 x":         "TOPIC CREATE x partitions=3",
		"topic alter x --set retention.time=1d": "TOPIC ALTER x retention.time=1d",
		"group seek g --force orders@-5":        "GROUP SEEK g orders@-5 force=true",
		"trunkline topic list":                  "TOPIC LIST",
		"$ bin/trunkline -s host get t -c 5":    "GET t 5",
		"trunkline sub orders --group billing":  "CONSUME billing orders",
		"sub orders --group billing":            "CONSUME billing orders",
		"topic create --help":                   "HELP TOPIC CREATE",
		"help accept_reorder":                   "HELP TOPIC ALTER",
		"help session":                          "HELP CONSUME",
		"help revoke":                           "HELP CONSUME",
		"pub orders hello":                      "SEND orders hello",
		"pub orders two more words":             "SEND orders two more words",
		"hpub orders hello":                     "SEND orders hello",
		"PUBLISH orders hello":                  "SEND orders hello",
		"whoami":                                "USER INFO",
		"q":                                     "QUIT",
		"--help":                                "HELP",
		"trunkline":                             "HELP",
		"topic rm x --help":                     "HELP TOPIC DELETE",
		"help topic crate":                      "HELP TOPIC CREATE",
		"help topic rm":                         "HELP TOPIC DELETE",
		"help send orders hello":                "HELP SEND",
		"help retention":                        "HELP retention.time",
		"help address":                          "HELP addresses",
		"help topics":                           "HELP TOPIC",
	} {
		if got := hintFor(typed); got != "did you mean "+want+"?" {
			t.Errorf("%s: got %q, want %s", typed, got, want)
		}
		if _, err := refusalOf(want); err != nil {
			t.Errorf("%s: %v", want, err)
		}
	}
}

func TestHintsThatAreNoCompleteCommand(t *testing.T) {
	for typed, want := range map[string]string{
		"TOPIC CREATE x partition=3":      "did you mean partitions?",
		"TOPIC CREATE x Partitions=3":     "did you mean partitions?",
		"TOPIC CREATE x retention=1d":     "did you mean retention.time?",
		"TOPIC CREATE x retention.ms=1":   "that is the Kafka name; use retention.time",
		"TOPIC CREATE x partitions=0":     "choose 1 to 2048",
		"GROUP CREATE g strat=latest":     "did you mean start?",
		"GROUP SEEK g t@0 dryrun=true":    "did you mean dry_run?",
		"JOIN g t sesion=1m":              "did you mean session?",
		"USER ADD u pasword=secret":       "did you mean password?",
		"SNED orders hello":               "did you mean SEND? HELP lists the verbs",
		"exit":                            "did you mean QUIT? HELP lists the verbs",
		"sub orders":                      "did you mean SUB orders 1? Each subscription needs its own number",
		"pub orders hello --key anna":     "did you mean SEND <address> <text>?",
		"FROB":                            "HELP lists the verbs",
		"TOPIC CRATE":                     "did you mean TOPIC CREATE <name> [key=value]…?",
		"topic rm orders --dry-run":       "did you mean TOPIC DELETE <name>?",
		"topic info x --watch":            "HELP TOPIC INFO shows the arguments",
		"topic copy a b":                  "run trunkline topic copy in a shell",
		"pub orders":                      "use PUB <address> [reply-to] <#bytes>, or SEND <address> <text>",
		"pub orders it's":                 "did you mean SEND <address> <text>?",
		"user create u password=secret":   "did you mean USER ADD <name> [key=value]…?",
		"topic ls --password secret":      "did you mean SHOW topics [<filter>] [page=<n>]?",
		"login alice secret":              "did you mean AUTH <user> <password>?",
		"user add u --password secret -x": "HELP USER ADD shows the arguments",
	} {
		if got := hintFor(typed); got != want {
			t.Errorf("%s: got %q, want %q", typed, got, want)
		}
	}
}

func TestSpellingsNameRequests(t *testing.T) {
	for typed, name := range spellings {
		if len(rowsOf(requestRow, name)) == 0 {
			t.Errorf("%s: there is no request %s", typed, name)
		}
	}
}

// FuzzSuggestion checks that no response has control codes, and that a suggested command needs no further correction.
func FuzzSuggestion(f *testing.F) {
	for _, seed := range []string{
		"topic rm \x1b[2J", "pub t \u009b2J", "help \u009b2J", "help a \x07", "sub \xff", "topic create x --set", "-s", "sub --group", "trunkline -s x",
		"help \u00a0", "topic crate --yes", "get --yes", "$",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, typed string) {
		cmd, err := refusalOf(typed)
		if err == nil {
			return
		}
		response := strings.TrimSuffix(string(AppendRefusal(nil, &Options{Verbose: true}, cmd, err)), "\r\n")
		if strings.ContainsFunc(response, unicode.IsControl) {
			t.Errorf("%q: %q", typed, response)
		}
		meant, ok := strings.CutPrefix(strings.TrimSuffix(hintFor(typed), "?"), "did you mean ")
		if ok && hintFor(meant) == hintFor(typed) && !strings.ContainsAny(meant, "<[?") {
			t.Errorf("%q and %q get the same suggestion", typed, meant)
		}
	})
}
