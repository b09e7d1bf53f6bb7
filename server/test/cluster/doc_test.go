// Package cluster tests topics, moves, repairs and clients in clusters that package sim runs.
package cluster
