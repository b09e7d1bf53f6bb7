package console

import (
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/records"
)

func TestSearchMatchesDisplayedText(t *testing.T) {
	r := &records.Record{}
	r.Record = record.Record{Key: []byte{0, 2, 0x57}, Value: []byte(`"\u5f20三 \uD83D\ude00 \\u0041 \u0022\u001b\ud83d"`)}
	shown := newRow(r, listedBytes)
	if want := `"张三 😀 \\u0041 \u0022\u001b\ud83d"`; shown.Value.Text != want || shown.Value.Line != want {
		t.Errorf("the value is shown as %+v", shown.Value)
	}
	for input, want := range map[[2]string]bool{
		{shown.Key.Line, ""}: true, {"", "张三"}: true, {"", `\u5f20`}: true, {"", "0x0257"}: true, {"0x0257", ""}: false, {shown.Key.Line, "A"}: false,
	} {
		if got := newSearch(input[0], input[1]).selects(r); got != want {
			t.Errorf("%q: %t", input, got)
		}
	}
}

func TestRowMarksTheDeletionOfAKey(t *testing.T) {
	r := &record.Record{Headers: []record.Header{{Key: []byte("KV-Operation"), Value: []byte("DEL")}}}
	if got := newRow(&records.Record{Record: *r}, listedBytes).Removal; got != "deleted" {
		t.Errorf("got %q", got)
	}
}

func TestCookieIsSecureBehindAProxyWithTLS(t *testing.T) {
	for header, want := range map[[2]string]bool{{"Origin", "https://a"}: true, {"X-Forwarded-Proto", "https"}: true, {"Origin", "http://a"}: false} {
		r := httptest.NewRequest("POST", "/login", nil)
		r.Header.Set(header[0], header[1])
		if got := new(console).cookieOf(r).Secure; got != want {
			t.Errorf("%q: %t", header, got)
		}
	}
}

func TestSearchIgnoresWhiteSpaceOfJSON(t *testing.T) {
	r := &records.Record{Record: record.Record{Value: []byte(`{"name" : "anna b", "note": "x, y"}`)}}
	r.DecodedKey.JSON = []byte(`{"id":1001}`)
	for input, want := range map[[2]string]bool{
		{`{ "id": 1001 }`, ""}: true, {`{ "id": 100 }`, ""}: false, {"", `"name": "anna b"`}: true, {"", `"name":"anna b",  "note"`}: true,
		{"", `anna b",   "note"`}: true, {"", `"annab"`}: false, {"", `"x,y"`}: false, {"", "an na"}: false,
	} {
		if got := newSearch(input[0], input[1]).selects(r); got != want {
			t.Errorf("%q: %t", input, got)
		}
	}
}

func TestTombstoneMustDeleteSomething(t *testing.T) {
	plain := topicRow{Topic: answer.Topic{Name: "t"}}
	bucket := topicRow{Topic: answer.Topic{Name: "KV_b", Settings: map[string]any{"subjects": "$KV.b.>"}}}
	if checkTombstone(plain, []byte("k")) != nil || checkTombstone(plain, nil) == nil || checkTombstone(bucket, []byte("$KV.b.k")) == nil {
		t.Error("only a tombstone with a key, outside of a bucket, is valid")
	}
}

func TestPagesDoNotShowErrorsAsEmptyResults(t *testing.T) {
	failure := errcode.New(errcode.Timeout, "a broker does not respond", "")
	for page, c := range map[string]struct {
		data       data
		want, lack string
	}{
		"overview": {
			data{"Topics": 0, "Sum": answer.TopicActivity{}, "Busiest": []topicRow{{}}, "ActivityErr": failure, "GroupsErr": failure},
			"≥ 0", "No groups",
		},
		"letters": {data{"Group": answer.GroupInfo{}, "Letters": "dead", "Offline": []int{1}}, "cannot be read now: 1", "No recent dead letters"},
	} {
		c.data["May"] = allOffers{}
		var text strings.Builder
		if err := templates().ExecuteTemplate(&text, page, c.data); err != nil ||
			!strings.Contains(text.String(), c.want) || strings.Contains(text.String(), c.lack) {
			t.Errorf("%s: %v\n%s", page, err, &text)
		}
	}
}

// allOffers replaces offers, which needs a server.
type allOffers struct{}

func (allOffers) TopicPath(string) string    { return "" }
func (allOffers) Seek(answer.GroupInfo) bool { return true }
func (allOffers) Read(string) bool           { return true }

func TestSearchFindsEscapedSlashes(t *testing.T) {
	var r records.Record
	r.Value = []byte(`{"url":"https:\/\/shop"}`)
	if !newSearch("", "https://shop").selects(&r) {
		t.Errorf("%s is not found", r.Value)
	}
}
