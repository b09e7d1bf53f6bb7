package api

import (
	"fmt"
	"net/http"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/front/web"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/records"
)

// receipts is the answer to a request with many records.
type receipts struct {
	Error      *web.Fault `json:"error,omitempty"` // of the first record that has failed
	Stored     int        `json:"stored"`
	Duplicates int        `json:"duplicates,omitempty"` // they count as stored, because an earlier record has their id
	Records    []receipt  `json:"records"`
}

// receipt has one of its fields.
type receipt struct {
	*records.Receipt
	Error *web.Fault `json:"error,omitempty"`
}

func publishLines(c *call, m records.Message) *errcode.Error {
	format := records.LineIsValue
	if c.flag("records") {
		format = records.LineIsRecord
		if c.flag("lines") || m.Key != nil || m.Headers != nil {
			return errcode.New(errcode.BadArgs, "with records, each line has its own key and headers", "leave out the parameters lines, key and header")
		}
	}
	size := records.LinesBytesMax
	if c.r.ContentLength >= 0 { // each line gets a copy of the parameters
		sent := int(min(c.r.ContentLength, records.LinesBytesMax))
		size = min(size, sent+min(sent, records.LinesMax)*len(c.r.URL.RawQuery))
	}
	ctx := c.r.Context()
	if budget.FromContext(ctx).Wait(ctx, records.LinesMemory(size)) != nil {
		return web.Ended(c.r, budget.ErrFull)
	}
	var err *errcode.Error
	m.Value, err = c.body(records.LinesBytesMax, records.ErrTooManyLines)
	if err != nil {
		return err
	}
	results, err := c.gate.Records.PublishLines(ctx, c.client, m, format)
	if err == nil {
		writeReceipts(c.w, c.r, results)
	}
	return err
}

// writeReceipts answers with the status of the first failure. Its outcome is definite only if no record can be stored.
func writeReceipts(w http.ResponseWriter, r *http.Request, results []records.Result) {
	status := http.StatusOK
	all := receipts{Records: make([]receipt, len(results))}
	mayHaveStored := false
	for i := range results {
		err := results[i].Err
		mayHaveStored = mayHaveStored || err == nil || err.Code.Outcome() == errcode.Unknown
		if err == nil {
			all.Records[i].Receipt = &results[i].Receipt
			all.Stored++
			if results[i].Receipt.Duplicate {
				all.Duplicates++
			}
			continue
		}
		fault := web.FaultOf(withHTTPHint(err))
		all.Records[i].Error = new(fault)
		if all.Error == nil {
			status, _ = web.Status(w, r, err)
			fault.Message = fmt.Sprintf("record %d: %s", i+1, fault.Message)
			all.Error = &fault
		}
	}
	if all.Error != nil && mayHaveStored {
		all.Error.Outcome = "unknown"
		all.Error.Hint = "other records may be stored; the field records has the outcome of each that was sent"
	}
	web.WriteJSON(w, status, all)
}
