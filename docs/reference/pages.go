// Package reference embeds the page of the manual from which HELP takes its descriptions of settings.
package reference

import _ "embed" // for the page

// Settings is the text of settings.md.
//
//go:embed settings.md
var Settings string
