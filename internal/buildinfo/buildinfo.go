// Package buildinfo reads which version and commit a program was built from. All programs and shipped plugins use it, so
// that they report the same.
package buildinfo

import (
	_ "embed"
	"regexp"
	"runtime/debug"
	"strings"
)

// number is the version of these sources. The Makefile reads the same file for the packages and the Helm chart.
//
//go:embed VERSION
var number string

// Number returns the number in the file VERSION, such as 1.2.3.
func Number() string { return strings.TrimSpace(number) }

// Version returns the version that the linker has set, or else the tag that was built or installed.
// Otherwise it returns the number in the file VERSION, followed by the commit if Go has recorded it: 1.2.3+822e956abcde.
func Version(linked string) string {
	info, _ := debug.ReadBuildInfo()
	return version(linked, info)
}

// Commit returns the first 12 digits of the commit, with "+changes" where files differed from it, or "unknown".
func Commit() string {
	info, _ := debug.ReadBuildInfo()
	if rev, changed := commit(info); changed {
		return rev + "+changes"
	} else if rev != "" {
		return rev
	}
	return "unknown"
}

// Module returns the version under which Go can download the module again, or "" if the program was built neither
// from a downloaded module nor from a tag.
func Module() string {
	info, _ := debug.ReadBuildInfo()
	return module(info)
}

func module(info *debug.BuildInfo) string {
	if info == nil || info.Main.Version == "(devel)" || setting(info, "vcs.modified") == "true" {
		return ""
	}
	if setting(info, "vcs.revision") != "" && pseudo.MatchString(info.Main.Version) { // the commit may exist only in that clone
		return ""
	}
	return info.Main.Version
}

func version(linked string, info *debug.BuildInfo) string {
	if linked != "" {
		return linked
	}
	if installed := module(info); installed != "" && !pseudo.MatchString(installed) {
		return strings.TrimPrefix(installed, "v") // as in the file VERSION
	}
	text := Number()
	rev, changed := commit(info)
	if rev != "" {
		text += "+" + rev
	}
	if changed {
		text += ".dirty"
	}
	return text
}

// pseudo matches the version that Go gives a commit without a tag: a time in UTC and the commit's first 12 digits.
var pseudo = regexp.MustCompile(`[.-]\d{14}-([0-9a-f]{12})(\+|$)`)

// commit returns "" where none is recorded.
func commit(info *debug.BuildInfo) (rev string, changed bool) {
	if info == nil {
		return "", false
	}
	if rev = setting(info, "vcs.revision"); len(rev) >= 12 {
		return rev[:12], setting(info, "vcs.modified") == "true"
	}
	if m := pseudo.FindStringSubmatch(info.Main.Version); m != nil {
		return m[1], false
	}
	return "", false
}

func setting(info *debug.BuildInfo, key string) string {
	for _, s := range info.Settings {
		if s.Key == key {
			return s.Value
		}
	}
	return ""
}
