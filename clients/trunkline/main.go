// Command trunkline is the command line client. It publishes and reads records, manages topics and measures speed. Data
// goes to standard output, unchanged, and everything else to standard error.
//
// It uses only clients/go. Exit codes: 0 success, 1 failure, 2 usage, 3 no connection within five seconds, 4 not
// allowed, 5 not found, 6 unknown outcome of a transaction, 10 problem found by doctor, 130 interrupted,
// 141 standard output was closed.
package main

import "github.com/trunkline-mq/trunkline/clients/cli/program"

// version may be set by the linker, with -X main.version=v1.2.3.
var version string

func main() { program.Main(version) }
