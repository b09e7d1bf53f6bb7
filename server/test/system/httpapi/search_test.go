package httpapi

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestSearchContinuesAfterItsLimitOfBytes(t *testing.T) {
	t.Parallel()
	const filler, pageMax = 520, 512 // records of 512 KiB
	u := user{T: t, server: harness.Start(t)}
	l, hay := u.server.Dial(), strings.Repeat("x", 1<<19)
	ok(t, l, "TOPIC CREATE barn partitions=2 sync=never")
	for i := range filler {
		ok(t, l, fmt.Sprintf("PUB barn/%d %d\r\n%s", i%2, len(hay), hay))
	}
	ok(t, l, "SEND barn/1 needle")
	scanned, found := 0, 0
	for from, remaining := "earliest", 1; remaining > 0; {
		var page struct {
			Records            []any
			Next               string
			Scanned, Remaining int
		}
		u.decode("GET /topics/barn/records?text=needle&from="+from, &page)
		if scanned += page.Scanned; page.Scanned == 0 || page.Scanned > pageMax || scanned+page.Remaining != filler+1 {
			t.Fatalf("after %d records: %+v", scanned, page)
		}
		from, remaining, found = page.Next, page.Remaining, found+len(page.Records)
	}
	if found != 1 {
		t.Errorf("found %d records", found)
	}

	// The console continues by itself.
	events, err := (&http.Client{Timeout: harness.Patience}).Get("http://" + u.server.HTTP + "/topics/barn/search/events?text=needle")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = events.Body.Close() }()
	if all, _ := io.ReadAll(events.Body); !strings.Contains(string(all), "Found 1 in 521 of 521 records") || !strings.Contains(string(all), "is complete") {
		t.Errorf("the console sends %s", all)
	}
}
