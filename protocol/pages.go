// Package protocol embeds the pages of the specification from which HELP takes its descriptions. The packages below it
// implement the formats.
package protocol

import _ "embed" // for the pages

var (
	// Spec is the text of SPEC.md.
	//
	//go:embed SPEC.md
	Spec string

	// Admin is the text of ADMIN.md.
	//
	//go:embed ADMIN.md
	Admin string

	// Groups is the text of GROUPS.md.
	//
	//go:embed GROUPS.md
	Groups string
)
