package commitlog

import (
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Chain connects requests that write to one partition. Each request is written only if all earlier ones were written.
// So a client may have several requests in flight, and none is written after a failed one.
type Chain struct {
	links  int64        // number of links; used only by the caller of Next
	broken atomic.Int64 // the first failed link, counted from 1; 0: none
	begun  atomic.Int64 // the last link that may have been written; changed only by the writer
}

// Link is the place of one request in a chain. The zero Link belongs to no chain and always holds.
type Link struct {
	chain *Chain
	at    int64 // counted from 1
}

// Next returns the link of the next request. It must not be called concurrently.
func (c *Chain) Next() Link {
	c.links++
	return Link{c, c.links}
}

// Broken reports whether a request of the chain has failed.
func (c *Chain) Broken() bool { return c.broken.Load() > 0 }

// Break marks the request as failed or timed out. It and later requests of the chain will not be written, unless their
// write is already in progress.
func (l Link) Break() {
	if l.chain == nil {
		return
	}
	for {
		first := l.chain.broken.Load()
		if first > 0 && first <= l.at || l.chain.broken.CompareAndSwap(first, l.at) {
			return
		}
	}
}

// Holds reports whether neither the request nor an earlier one of its chain has failed.
func (l Link) Holds() bool {
	if l.chain == nil {
		return true
	}
	first := l.chain.broken.Load()
	return first == 0 || l.at < first
}

// Broken returns the error for a request after a failed one of its chain.
func Broken(address string) *errcode.Error {
	return errcode.New(errcode.ChainBroken, "a PRODUCE to "+address+" before this one was not written",
		"send that one again first, then this one, in a new chain")
}

// begin notes that the request may be written from now on. It returns false if the chain is broken.
func (l Link) begin() bool {
	if l.chain != nil && l.chain.begun.Load() < l.at {
		l.chain.begun.Store(l.at) // before the check, so that IsRefused cannot be true as well
	}
	return l.Holds()
}

// IsRefused reports whether the request will certainly not be written, because an earlier one of its chain has failed.
func (l Link) IsRefused() bool {
	if l.chain == nil {
		return false
	}
	first := l.chain.broken.Load()
	return first > 0 && first < l.at && l.chain.begun.Load() < l.at
}
