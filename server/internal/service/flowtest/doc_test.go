// Package flowtest follows records through the service and its streams, from publishing to acknowledging. It is a
// package of its own so that Go does not compile the importers of the service again for the service's tests.
package flowtest
