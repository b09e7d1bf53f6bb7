package combined

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

// askHTTP makes a request about the records of the topic.
func (c *call) askHTTP(method string, query url.Values, body []byte, into any) error {
	address := c.broker().HTTP
	target := fmt.Sprintf("http://%s/v1/topics/%s/records?%s", address, c.topic.name, query.Encode())
	request, err := http.NewRequest(method, target, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer "+c.tokens[c.user])
	conn, err := c.connect(address, 0)
	if err != nil {
		return err
	}
	_ = conn.SetDeadline(time.Now().Add(requestTimeout))
	if err := request.Write(conn); err != nil {
		return err
	}
	response, err := http.ReadResponse(bufio.NewReader(conn), request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()
	if response.StatusCode < http.StatusMultipleChoices {
		return json.NewDecoder(response.Body).Decode(into)
	}
	var answer struct {
		Error struct{ Code, Message, Outcome string }
	}
	if err := json.NewDecoder(response.Body).Decode(&answer); err != nil {
		return fmt.Errorf("status %s: %w", response.Status, err)
	}
	return &answerError{code: answer.Error.Code, text: answer.Error.Message, definite: answer.Error.Outcome == "definite"}
}

func postHTTP(c *call, drafts []*draft) (int64, error) {
	d := drafts[0]
	query := url.Values{"key": {d.Key}}
	for name, value := range textHeaders(d) {
		if name != "Key" {
			query.Add("header", name+":"+value)
		}
	}
	var ack struct{ Offset int64 }
	err := c.askHTTP(http.MethodPost, query, d.Value, &ack)
	return ack.Offset, err
}

func postLines(c *call, drafts []*draft) (int64, error) {
	d := drafts[0]
	var headers []object
	for name, value := range d.sentHeaders() {
		headers = append(headers, object{"name": name, "value_base64": []byte(value)})
	}
	line, err := json.Marshal(object{"key": d.Key, "value_base64": d.Value, "header_list": headers})
	if err != nil {
		return 0, notSent(err)
	}
	var acks struct{ Records [1]struct{ Offset int64 } }
	err = c.askHTTP(http.MethodPost, url.Values{"records": {"true"}}, line, &acks)
	return acks.Records[0].Offset, err
}

func getHTTP(c *call) ([]model.Record, error) {
	var records []model.Record
	for from := "earliest"; ; {
		var page struct {
			Records   []jsonRecord
			Next      string
			Remaining int
		}
		if err := c.askHTTP(http.MethodGet, url.Values{"from": {from}, "limit": {"20"}}, nil, &page); err != nil {
			return nil, err
		}
		for _, r := range page.Records {
			records = append(records, r.decode())
		}
		if page.Remaining == 0 {
			return records, nil
		}
		if page.Next == from {
			return nil, fmt.Errorf("%w: the page at %s is empty, but %d records remain", errMalformed, from, page.Remaining)
		}
		from = page.Next
	}
}

type jsonRecord struct {
	Offset         int64
	Timestamp, Key string
	Value          *string
	Binary         []byte `json:"value_base64"`
	Headers        map[string][]string
	HeaderList     []struct {
		Name, Value string
		Binary      []byte `json:"value_base64"`
	} `json:"header_list"`
}

func (j jsonRecord) decode() model.Record {
	headers := map[string]string{}
	for name, values := range j.Headers {
		headers[name] = values[len(values)-1]
	}
	for _, h := range j.HeaderList {
		headers[h.Name] = cmp.Or(h.Value, string(h.Binary))
	}
	r := newRecord(j.Offset, headers)
	r.Key = j.Key
	r.Timestamp = parseTimestamp(j.Timestamp)
	r.Value = j.Binary
	if j.Value != nil {
		r.Value = []byte(*j.Value)
	}
	return r
}

// probeCaughtUp returns an error unless a rolling update would continue after the broker. It has no login.
func (c *call) probeCaughtUp() error {
	b := c.broker()
	client := b.HTTPClient()
	defer client.CloseIdleConnections()
	response, err := client.Get("http://" + b.HTTP + "/readyz?caught_up=true")
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("the probe of broker %d gets %s", b.ID, response.Status)
	}
	return nil
}

// drillSearch checks that a search by field finds only the records that readers may see.
func drillSearch(s *script) func() {
	finds := func(want string) {
		var page struct{ Records []struct{ Value string } }
		s.must("search", func() error { return s.askHTTP(http.MethodGet, url.Values{"where": {"n>1", "n!=4"}}, nil, &page) })
		s.expect("the results", page.Records, want)
	}
	s.configure("CREATE", object{})
	s.do(`SEND #.a {"n":1}`, `SEND #.a {"n":2}`, `SEND #.a {"n":3}`, `SEND #.a {"n":4}`)
	s.jetStream("STREAM.MSG.DELETE.#", object{"seq": 3})
	x := s.newProducer(5 * time.Minute)
	s.produceIn(x, `{"n":5}`)
	s.end(x, false)
	s.produceIn(x, `{"n":6}`)
	finds(`[{{"n":2}}]`)
	return func() {
		s.end(x, true)
		pause(time.Second)
		finds(`[{{"n":2}} {{"n":6}}]`)
	}
}
