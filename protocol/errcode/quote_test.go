package errcode_test

import (
	"os/exec"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestQuoteGivesTheShellOneWordAlsoInsideAnError(t *testing.T) {
	for _, row := range []struct{ name, word, read string }{
		{"orders.eu/0@7", "orders.eu/0@7", "orders.eu/0@7"},
		{"größe", "größe", "größe"},
		{"", `""`, ""},
		{"jobs.>:q", `jobs.\>:q`, "jobs.>:q"},
		{"*.$(echo):q", `\*.\$\(echo\):q`, "*.$(echo):q"},
		{"`echo` \"a\";~\\!#", "\\`echo\\`\\ \\\"a\\\"\\;\\~\\\\\\!\\#", "`echo` \"a\";~\\!#"},
		{"--force", `\ --force`, " --force"},
		{"-", "-", "-"},
		{"it's", `it\'s`, "it’s"},
		{"a\nb\x1b\xff", `a\?b\?\?`, "a?b??"},
	} {
		word := errcode.Quote(row.name)
		if word != row.word {
			t.Errorf("%q is quoted as %s, want %s", row.name, word, row.word)
		}
		command := errcode.New(errcode.BadName, "printf [%s] "+word, "").Text()
		read, err := exec.Command("sh", "-fc", command).Output()
		if err != nil || string(read) != "["+row.read+"]" {
			t.Errorf("%s prints %s (%v), want [%s]", command, read, err, row.read)
		}
	}
}
