//go:build linux || darwin

package program

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/dustin/go-humanize"

	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
	"github.com/trunkline-mq/trunkline/server/internal/mirror"
	"github.com/trunkline-mq/trunkline/server/internal/mirror/standby"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
)

const mirrorUsage = `usage: trunkline-server mirror check [NAME] [-c FILE] [--json]

Reports what the mirrors of a configuration would copy: topics, sizes, groups, settings that Trunkline cannot honour,
and the users and ACLs to add. It changes nothing, and needs no running server. The exit status is 1 if a source is
unavailable, or if a selected topic or group cannot be copied. The other flags are the same as for trunkline-server.

To see the progress of a mirror or to promote it, use trunkline mirror.
`

// checkMirrors is trunkline-server mirror.
func checkMirrors(args, env []string, stdout, stderr io.Writer) int {
	if slices.Contains(args, "--help") || slices.Contains(args, "-h") {
		_, _ = fmt.Fprint(stdout, mirrorUsage)
		return exitOK
	}
	if len(args) == 0 || args[0] != "check" {
		_, _ = fmt.Fprint(stderr, mirrorUsage)
		return exitUsage
	}
	asJSON := slices.Contains(args, "--json")
	args = slices.DeleteFunc(args[1:], func(arg string) bool { return arg == "--json" })
	name := ""
	if len(args) > 0 && !strings.HasPrefix(args[0], "-") {
		name = args[0]
		args = args[1:]
	}
	cfg, _, err := config.Open(args, env)
	if err != nil {
		return refuse(err, stderr)
	}
	mirrors := slices.DeleteFunc(cfg.Mirrors, func(m bridge.Mirror) bool { return name != "" && m.Name != name })
	if len(mirrors) == 0 {
		return refuse(fmt.Errorf("the configuration has no %s; add it to the option mirrors, or name another file with -c",
			strings.TrimSpace("mirror "+name)), stderr)
	}
	printWarnings(cfg.Warnings, stderr)
	local := mirror.Local{URL: launch.LocalURL(cfg.Data), PayloadMax: int64(cfg.Limits.Payload), Defaults: cfg.Topics.Defaults}
	surveys := mirror.Check(context.Background(), mirrors, local, standby.OpenForCheck)
	code := exitOK
	for _, s := range surveys {
		if s.HasErrors() {
			code = exitFailed
		}
		if !asJSON {
			printSurvey(stdout, &s)
		}
	}
	if asJSON && json.NewEncoder(stdout).Encode(map[string]any{"mirrors": surveys}) != nil {
		return exitFailed
	}
	return code
}

func printSurvey(stdout io.Writer, s *mirror.Survey) {
	var topics, groups, differences, failures []string
	for _, t := range s.Topics {
		size := "unknown"
		if t.Bytes >= 0 {
			size = humanize.IBytes(uint64(t.Bytes))
		}
		topics = append(topics, fmt.Sprintf("%s\t%d\t%s\t%s", t.Name, t.Partitions, humanize.Comma(t.Offsets), size))
		for _, note := range t.Notes {
			differences = append(differences, "topic "+t.Name+": "+note)
		}
		if t.Error != "" {
			failures = append(failures, "topic "+t.Name+": "+t.Error)
		}
	}
	for _, g := range s.Groups {
		groups = append(groups, fmt.Sprintf("%s\t%s\t%s", g.Name, g.Topic, words.Lag(g.Lag)))
		for _, note := range g.Notes {
			differences = append(differences, "group "+g.Name+": "+note)
		}
		if g.Error != "" {
			failures = append(failures, "group "+g.Name+": "+g.Error)
		}
	}
	if s.Error != "" {
		failures = append(failures, s.Error)
	}
	out := tabwriter.NewWriter(stdout, 0, 0, 2, ' ', 0)
	section := func(title string, rows []string) {
		if len(rows) > 0 {
			_, _ = fmt.Fprintf(out, "%s\n  %s\n\n", title, strings.Join(rows, "\n  "))
		}
	}
	_, _ = fmt.Fprintf(out, "mirror %s: %s %s\n\n", s.Name, s.Protocol, s.Source)
	section("  TOPIC\tPARTITIONS\tOFFSETS\tSIZE", topics)
	section("  GROUP\tTOPIC\tLAG", groups)
	section("What the copies leave out or change:", differences)
	section("Users to add, because passwords are not copied:", s.Users)
	section("ACLs to add, for example with kafka-acls.sh:", s.ACLs)
	section("Notes:", s.Notes)
	section("Cannot be copied:", failures)
	_ = out.Flush() // the exit status has the result
}
