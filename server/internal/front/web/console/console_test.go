package console

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/records"
	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
)

func TestContentIsJSONTextOrHex(t *testing.T) {
	deep := strings.Repeat("[", 2000) + strings.Repeat("]", 2000)
	for _, c := range []struct {
		name, in     string
		bytesMax     int
		format, text string
	}{
		{"JSON", `{"a":["]"]}`, 99, "JSON", "{\n  \"a\": [\n    \"]\"\n  ]\n}"},
		{"cut JSON", `{"a":1}`, 4, "text", `{"a"`},
		{"deep JSON", deep, len(deep), "text", deep},
		{"empty", "", 9, "text", ""},
		{"cut in a character", "tée", 2, "text", "t"},
		{"control", "\x1b", 9, "hex", "00000000  1b                                                |.|\n"},
		{"no UTF-8", "\xff\xff", 1, "hex", "00000000  ff                                                |.|\n"},
	} {
		if got := contentOf([]byte(c.in), c.bytesMax); got.Format != c.format || got.Text != c.text {
			t.Errorf("%s: %s %q", c.name, got.Format, got.Text)
		}
	}
}

func TestRowOfALargeRecordIsBoundedAndEscaped(t *testing.T) {
	large := []byte(strings.Repeat("<b>", 1<<18))
	r := record.Record{Key: large, Value: large}
	for range 10_000 {
		r.Headers = append(r.Headers, record.Header{Key: []byte("<b>"), Value: []byte("<b>")})
	}
	var page strings.Builder
	if err := templates().ExecuteTemplate(&page, "rows", []row{newRow(&records.Record{Record: r}, listedBytes)}); err != nil {
		t.Fatal(err)
	}
	if got := page.String(); len(got) > 8*listedBytes || strings.Contains(got, "<b>") || !strings.Contains(got, "Only the beginning") {
		t.Errorf("%d bytes: %.500s", len(got), got)
	}
}

func TestPaginateSearchesSortsAndClamps(t *testing.T) {
	for query, want := range map[string]string{
		"":                "1-50/10000 0 |?page=2",
		"page=999":        "9951-10000/10000 9950 ?page=199|",
		"page=-1&done=x":  "1-50/10000 0 |?page=2",
		"q=T999&sort=big": "1-11/11 9999 |",
	} {
		all := make([]int, 10_000)
		for i := range all {
			all[i] = i
		}
		form, _ := url.ParseQuery(query)
		l := paginate(form, all, func(i int) string { return fmt.Sprint("t", i) }, orders[int]{"big": func(i int) float64 { return float64(i) }})
		if got := fmt.Sprintf("%d-%d/%d %d %s|%s", l.First, l.Last, l.Total, l.Rows[0], l.Previous, l.Next); got != want {
			t.Errorf("%q: %s, want %s", query, got, want)
		}
	}
}

func TestChartHasRoundAxes(t *testing.T) {
	var points []answer.Point
	for i := range int64(360) {
		points = append(points, answer.Point{Time: time.Unix(10*i, 0), Bytes: float64(i) * 9000, Lag: i})
	}
	c := byteSeries.draw(points)
	if got := fmt.Sprint(c.Y, c.X[0], len(c.Tips), " ", trend(points)); got != "[{100 0 B} {75 1 MiB} {50 2 MiB} {25 3 MiB} {0 4 MiB}] {0 −60 min} 60 ↗ +6" {
		t.Error(got)
	}
	if c := recordSeries.draw(points[:2]); c.Strokes[0].Line != "94.44,100 100,100 " {
		t.Errorf("zeros are drawn as %s", c.Strokes[0].Line)
	}
}

func TestChartLeavesGapForUnknownLag(t *testing.T) {
	var points []answer.Point
	for i, lag := range []int64{4, 4, 0, 0, 2, 2} {
		points = append(points, answer.Point{Time: time.Unix(18*int64(i), 0), Lag: lag, LagUnknown: i >= 2})
	}
	c := lagSeries.draw(points)
	want := "[{50,0 60,0  50,100 50,0 60,0 60,100 false} {90,50 100,50  90,100 90,50 100,50 100,100 true}]"
	if fmt.Sprint(c.Strokes) != want || c.Now != "at least 2" || c.Tips[1].Text != "00:00:36 UTC: unknown" || trend(points) != "–" {
		t.Errorf("got %+v", c)
	}
}

func TestMergeLeavesNoGapBetweenPages(t *testing.T) {
	for isBackward, want := range map[bool]string{false: " 0@2,1@1", true: "0@2,1@1 "} {
		w := window{IsBackward: isBackward, parts: map[partition.ID]*extent{}}
		for id, times := range [][]int64{{1, 1, 5}, {2, 5, 5}} {
			var rows []row
			for offset, at := range times {
				rows = append(rows, row{Partition: partition.ID(id), Offset: record.Offset(offset), order: at})
			}
			w.parts[partition.ID(id)] = &extent{hi: 3, end: 3}
			w.merge(rows, 3)
		}
		if older, newer := w.edges(); older+" "+newer != want {
			t.Errorf("backward %t: older %q, newer %q", isBackward, older, newer)
		}
	}
}

func TestLoginLeadsOnlyToOwnPages(t *testing.T) {
	for path, want := range map[string]bool{
		"/": true, "/topics/a?from=1h+ago": true, "": false, "//example.com": false, `/\example.com`: false, "/\t/example.com": false,
		`/a/../\example.com`: false, "https://example.com": false,
	} {
		if ownPath.MatchString(path) != want {
			t.Errorf("%q: want %t", path, want)
		}
	}
}

func TestSessionsAreLimitedAndExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s sessions
		logIn := func(user string) *http.Request {
			<-time.After(time.Second)
			r := httptest.NewRequest(http.MethodGet, "/", nil)
			r.AddCookie(&http.Cookie{Name: cookieName(r), Value: s.begin(nil, gate.Trusted(user, ""), auth.Grant{})})
			return r
		}
		other, oldest, second := logIn("bert"), logIn("anna"), logIn("anna")
		for range sessionsMax - 1 {
			logIn("anna")
		}
		if !s.has(other) || s.has(oldest) || !s.has(second) {
			t.Error("a login beyond the limit has not ended just the user's oldest session")
		}
		if s.end(second); s.has(second) {
			t.Error("a session outlasts its logout")
		}
		if <-time.After(sessionTime); s.has(other) {
			t.Error("a session outlasts its time")
		}
	})
}

func TestStreamBeyondTheLimitEndsWithAReason(t *testing.T) {
	c, w := &console{}, httptest.NewRecorder()
	c.streams[searches].Store(streamsMax[searches])
	err := streaming(searches, (*stream).search)(c.newVisit(w, httptest.NewRequest(http.MethodGet, "/", nil), route{}))
	if err != nil || !strings.Contains(w.Body.String(), "Try again later") || c.streams[searches].Load() != streamsMax[searches] {
		t.Error(err, w.Body)
	}
}

func TestPagesWithoutALoginHaveThePolicy(t *testing.T) {
	for path, want := range map[string]int{"/static/console.js": http.StatusOK,
		"/static/nothing": http.StatusNotFound, "/pages/layout.html": http.StatusNotFound} {
		w := httptest.NewRecorder()
		New(nil, "").ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		if w.Code != want || w.Header().Get("Content-Security-Policy") != policy {
			t.Errorf("%s: %d %v", path, w.Code, w.Header())
		}
	}
}

// The browser tests cannot cover replica moves, because a move finishes before the page shows it.
func TestMovesShowProgressAndObstacles(t *testing.T) {
	moves := answer.ReplicaMoves{
		Moves: []answer.ReplicaMove{
			{Topic: "orders", From: []int32{1, 2}, To: []int32{2, 3}, Bytes: 9, Copied: 4, State: answer.MoveStalled, Reason: "disk full"},
		},
		Stuck: []answer.Obstacle{{Topic: "tips", Reason: "no leader"}}, StuckCount: 1,
	}
	var page strings.Builder
	err := templates().ExecuteTemplate(&page, "moves", data{"Moves": moves, "Left": 61.0, "List": paginate(nil, moves.Moves, nil, nil)})
	for _, want := range []string{"1 min 1 s", "2, 3", `max="9" value="4"`, "disk full", "no leader"} {
		if !strings.Contains(page.String(), want) {
			t.Errorf("%q is missing: %v", want, err)
		}
	}
}

func TestMirrorsShowRolesAndDifferences(t *testing.T) {
	standby := answer.Standby{
		Role: "fenced", Obstacles: []string{"no users"}, Pending: []string{"far behind"}, Kept: []string{"gone"},
		Differences: []answer.Difference{{Topic: "orders", Partitions: []answer.PartitionDifference{{From: 3, To: 5}}, Save: "trunkline sub"}},
	}
	var page strings.Builder
	err := templates().ExecuteTemplate(&page, "mirrors", data{"Mirrors": []answer.Mirror{{Name: "kafka"}, {Name: "west", Standby: &standby}}})
	for _, want := range []string{`fail">fenced`, "no role known", "no users", "far behind", "/topics/gone", "offsets 3 to 4", "trunkline sub"} {
		if !strings.Contains(page.String(), want) {
			t.Errorf("%q is missing: %v", want, err)
		}
	}
}
