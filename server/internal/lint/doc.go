// Package lint checks the rules of this repository: allowed imports, size limits, required comments, the width of
// pages, and whether generated code is up to date. The rules are tests, run by make lint.
//
// A new package needs a row in the table of layers, which is a design decision. Justified exceptions are in one list,
// which may only shrink. The package does not repeat the checks of vet and staticcheck.
package lint
