package share

import (
	"math"
	"slices"
	"sort"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// AckBatch is an acknowledgement as Kafka's clients send it.
type AckBatch struct {
	First, Last record.Offset
	Types       []int8 // one for each offset, or one for all
}

// ParseAcks checks the batches of a partition, and returns them without their origins.
func ParseAcks(batches []AckBatch, allowsRenew bool) (all []Ack, _ *errcode.Error) {
	refuse := func(what string) ([]Ack, *errcode.Error) { return nil, errcode.New(errcode.BadArgs, what, "") }
	next := record.Offset(0)
	for _, b := range batches {
		switch {
		case b.First < next || b.First > b.Last || b.Last == math.MaxInt64:
			return refuse("the offsets of acknowledgements must ascend, and must not overlap")
		case len(b.Types) != 1 && record.Offset(len(b.Types)) != b.Last-b.First+1:
			return refuse("a batch of acknowledgements needs one type, or one for each offset")
		}
		next = b.Last + 1
		for i, number := range b.Types {
			one := Ack{Type: AckType(number), Range: group.Range{From: b.First, To: next}}
			if len(b.Types) > 1 {
				one.From += record.Offset(i)
				one.To = one.From + 1
			}
			if one.Type < Gap || one.Type > Renew || one.Type == Renew && !allowsRenew {
				return refuse("the type of an acknowledgement is unknown, or is RENEW in a request without IsRenewAck")
			}
			if n := len(all); n > 0 && all[n-1].To == one.From && all[n-1].Type == one.Type {
				all[n-1].To = one.To
			} else {
				all = append(all, one)
			}
		}
	}
	return all, nil
}

// Held has the records of one partition that a client has got and not acknowledged. The zero value is empty.
type Held struct {
	spans []span // ascending
}

type span struct {
	group.Range
	Origin
}

const (
	// spansMax limits the memory for a client that never acknowledges some records. The lowest offsets are forgotten, and
	// their records are delivered again.
	spansMax  = 1 << 17
	spanBytes = 32
)

// Bytes returns the memory that h uses.
func (h *Held) Bytes() int { return len(h.spans) * spanBytes }

// IsEmpty reports whether the client has acknowledged all records.
func (h *Held) IsEmpty() bool { return len(h.spans) == 0 }

// search returns the index of the first span that ends after an offset.
func (h *Held) search(off record.Offset) int {
	return sort.Search(len(h.spans), func(i int) bool { return h.spans[i].To > off })
}

// Add notes delivered records. They replace earlier deliveries of their offsets.
func (h *Held) Add(records group.Range, from Origin) {
	h.replace(records, span{records, from})
	if len(h.spans) > spansMax {
		h.spans = h.spans[1:]
	}
}

// replace puts at most one span in the place of some offsets.
func (h *Held) replace(offsets group.Range, with ...span) {
	first := h.search(offsets.From)
	end := first
	for end < len(h.spans) && h.spans[end].From < offsets.To {
		end++
	}
	next := make([]span, 0, 3)
	if first < end && h.spans[first].From < offsets.From {
		next = append(next, span{group.Range{From: h.spans[first].From, To: offsets.From}, h.spans[first].Origin})
	}
	next = append(next, with...)
	if first < end && h.spans[end-1].To > offsets.To {
		next = append(next, span{group.Range{From: offsets.To, To: h.spans[end-1].To}, h.spans[end-1].Origin})
	}
	h.spans = slices.Replace(h.spans, first, end, next...)
}

// Resolve returns acknowledgements with their origins. It returns false if the client does not hold one of the records.
func (h *Held) Resolve(acks []Ack) (resolved []Ack, ok bool) {
	for _, a := range acks {
		for i := h.search(a.From); a.From < a.To; i++ {
			if i == len(h.spans) || h.spans[i].From > a.From {
				return nil, false
			}
			end := min(a.To, h.spans[i].To)
			resolved = append(resolved, Ack{group.Range{From: a.From, To: end}, a.Type, h.spans[i].Origin})
			a.From = end
		}
	}
	return resolved, true
}

// Finish forgets the records of applied acknowledgements, except for the renewed records.
func (h *Held) Finish(acks []Ack) {
	for _, a := range slices.Backward(acks) { // so that few spans move
		if a.Type != Renew {
			h.replace(a.Range)
		}
	}
}

// Doubt marks the results of Resolve and their records after an unknown outcome, so that the client can repeat them.
func (h *Held) Doubt(acks []Ack) {
	for i := range acks {
		acks[i].Run = acks[i].Repeated()
		h.Add(acks[i].Range, acks[i].Origin)
	}
}
