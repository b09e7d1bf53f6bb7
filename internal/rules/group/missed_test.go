package group

import "testing"

func TestParseMissedReadsOnlyANotice(t *testing.T) {
	want := Missed{Partition{Topic: "eu.orders", ID: 2}, Range{From: 10, To: 80}}
	if got, ok := ParseMissed(want.Notice().Text()); !ok || got != want {
		t.Errorf("got %+v, %v", got, ok)
	}
	for _, text := range []string{"", "orders/0 does not hold that offset", "orders to bills", "orders/0@1 to"} {
		if got, ok := ParseMissed(text); ok {
			t.Errorf("%q: got %+v", text, got)
		}
	}
}
