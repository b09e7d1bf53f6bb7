package command

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestParseHeadersLimitsTheirNumber(t *testing.T) {
	for _, library := range []bool{false, true} {
		for count, isRefused := range map[int]bool{record.HeadersMax: false, record.HeadersMax + 1: true, 200_000: true} {
			var r record.Record
			block := "NATS/1.0\r\nKey: k\r\n" + strings.Repeat("a:\r\n", count) + "\r\n"
			err := ParseHeaders([]byte(block), new(address.Address), &r, library)
			if (err == request.ErrTooManyHeaders) != isRefused || (err != nil) != isRefused || len(r.Headers) > record.HeadersMax+1 {
				t.Errorf("%d headers: %d are parsed, %v", count, len(r.Headers), err)
			}
		}
	}
}
