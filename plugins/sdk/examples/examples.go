// Package examples holds the source of the example plugins, which "trunkline plugin new" copies. Each folder is a
// program that imports public packages only, so it also builds as a module of its own.
package examples

import "embed"

// Source has one folder for each example. The folder has the name of the plugin.
//
//go:embed apikey flat journal onefile prefix
var Source embed.FS
