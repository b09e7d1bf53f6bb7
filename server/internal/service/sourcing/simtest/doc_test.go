// Package simtest tests the sources of streams through whole brokers.
package simtest
