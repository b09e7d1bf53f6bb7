package rpcerror

import (
	"errors"
	"fmt"
	"io"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestDecodeAcceptsOnlyItsOwnDomain(t *testing.T) {
	sentinels := []Sentinel{{Err: io.EOF, Reason: "END", Code: codes.OutOfRange}}
	own := Contract{Domain: "own", Sentinels: sentinels}
	other := Contract{Domain: "other", Sentinels: sentinels}
	st := status.Convert(own.Encode(fmt.Errorf("read: %w", io.EOF), "text"))
	if got := own.Decode(st); !errors.Is(got, io.EOF) || st.Code() != codes.OutOfRange {
		t.Errorf("%v was decoded as %v", st, got)
	}
	if got := other.Decode(st); got != nil {
		t.Errorf("another domain decoded it as %v", got)
	}
}
