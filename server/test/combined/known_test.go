package combined

// knownFaults do not fail a run. Remove a row together with its fault. Some need thousands of scenarios.
var knownFaults = []*knownFault{}
