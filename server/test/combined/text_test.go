package combined

import (
	"bufio"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

// textConn is a connection in the line protocol, or in that of NATS.
type textConn struct {
	conn       net.Conn
	in         *bufio.Reader
	err        error  // the first failure of the connection, which all later requests return
	inbox      string // prefix of its reply subjects
	replies    int
	rebalances []frame // the ASSIGN and REVOKE events that no call has awaited
}

// frame is a line from the server, with its payload.
type frame struct {
	line         string
	header, body []byte
	parts        []frame // of a final answer: the frames before it
}

func (f frame) word(i int) string {
	words := strings.Fields(f.line)
	if i < 0 {
		i += len(words)
	}
	if i < 0 || i >= len(words) {
		return ""
	}
	return words[i]
}

// number returns 0 for a text that is no number.
func number(text string) int64 {
	n, _ := strconv.ParseInt(text, 10, 64)
	return n
}

// offsetIn returns the offset of the first address in a line.
func offsetIn(line string) int64 {
	_, rest, _ := strings.Cut(line, "@")
	digits, _, _ := strings.Cut(rest, " ")
	return number(digits)
}

// greet waits for INFO, and sends the first commands.
func greet(conn net.Conn, commands string) *textConn {
	c := &textConn{conn: conn, in: bufio.NewReader(conn)}
	_ = conn.SetDeadline(time.Now().Add(requestTimeout))
	_, _ = c.await("INFO") // the next call returns the error too
	c.send(commands + "\r\nPING")
	if _, err := c.await("PONG"); err != nil {
		c.err = notSent(err)
	}
	return c
}

func (c *call) text() *textConn {
	if c.textConn == nil {
		c.textConn = c.connectText("text", c.logIn)
	}
	return c.textConn
}

// connectText returns a connection that greet has begun. If there is none, all its requests return the reason.
func (c *call) connectText(protocol string, greet func(net.Conn) *textConn) *textConn {
	conn, err := reuse(c, c.broker(), protocol, func() (*textConn, error) {
		socket, err := c.connect(c.broker().Address, 1)
		if err != nil {
			return nil, err
		}
		return greet(socket), nil
	})
	if err != nil {
		return &textConn{err: err}
	}
	return conn
}

func (c *call) logIn(conn net.Conn) *textConn {
	return greet(conn, fmt.Sprintf(`CONNECT {"timestamps":true,"auth_token":%q}`, c.tokens[c.user]))
}

func (c *call) command(format string, args ...any) error {
	_, err := c.text().ask(fmt.Sprintf(format, args...))
	return err
}

func (c *call) query(request string, into any) error {
	answer, err := c.text().ask(request)
	if err != nil {
		return err
	}
	return json.Unmarshal(answer.body, into)
}

func (c *textConn) send(request string) {
	if c.err == nil {
		_ = c.conn.SetDeadline(time.Now().Add(requestTimeout))
		_, c.err = io.WriteString(c.conn, request+"\r\n")
	}
}

func (c *textConn) ask(request string) (frame, error) {
	c.send(request)
	return c.await("+OK", "DATA")
}

// await reads up to a frame with one of the verbs, or an error.
func (c *textConn) await(verbs ...string) (frame, error) {
	var parts []frame
	for c.err == nil {
		var f frame
		f, c.err = c.readFrame()
		switch verb := f.word(0); {
		case c.err != nil, verb == "INFO" && verbs[0] != verb:
		case slices.Contains(verbs, verb):
			f.parts = parts
			return f, nil
		case verb == "PING":
			_, c.err = io.WriteString(c.conn, "PONG\r\n")
		case verb == "-ERR" && f.word(1) == "ASYNC":
			c.err = fmt.Errorf("%s", f.line)
		case verb == "-ERR":
			return frame{}, parseError(f)
		case verb == "ASSIGN" || verb == "REVOKE":
			c.rebalances = append(c.rebalances, f)
		default:
			parts = append(parts, f)
		}
	}
	return frame{}, c.err
}

func parseError(f frame) error {
	_, text, _ := strings.Cut(f.line, "'")
	code := f.word(1)
	if strings.HasPrefix(text, "Permissions Violation") {
		_, code, _ = strings.Cut(text, "(")
		code, _, _ = strings.Cut(code, ":")
	}
	info, known := errcode.Lookup(errcode.Code(code))
	return &answerError{code: code, text: text, definite: known && info.Outcome == errcode.Definite}
}

func (c *textConn) readFrame() (frame, error) {
	line, err := c.in.ReadString('\n')
	f := frame{line: strings.TrimSpace(line)}
	if err != nil || !slices.Contains([]string{"MSG", "HMSG", "DATA", "BATCH"}, f.word(0)) {
		return f, err
	}
	size := number(f.word(-1))
	payload := make([]byte, size+2)
	_, err = io.ReadFull(c.in, payload)
	if f.word(0) == "HMSG" {
		f.header = payload[:number(f.word(-2))]
	}
	f.body = payload[len(f.header):size]
	return f, err
}

// publication returns a PUB or HPUB. A reply subject may follow the address.
func publication(address string, headers map[string]string, value []byte) string {
	if len(headers) == 0 {
		return fmt.Sprintf("PUB %s %d\r\n%s", address, len(value), value)
	}
	block := []byte("NATS/1.0\r\n")
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		block = fmt.Appendf(block, "%s: %s\r\n", name, headers[name])
	}
	block = append(block, "\r\n"...)
	return fmt.Sprintf("HPUB %s %d %d\r\n%s%s", address, len(block), len(block)+len(value), block, value)
}

// textHeaders returns the headers of a record, with those that stand for its fields.
func textHeaders(d *draft) map[string]string {
	headers := d.sentHeaders()
	if d.Key != d.Subject {
		headers["Key"] = d.Key
	}
	if d.Value == nil {
		headers["Null-Value"] = "true"
	}
	if d.Timestamp != 0 {
		headers["Timestamp"] = time.UnixMilli(d.Timestamp).UTC().Format(time.RFC3339Nano)
	}
	return headers
}

func decodeText(offset int64, block, value []byte) model.Record {
	headers := map[string]string{}
	for line := range strings.SplitSeq(string(block), "\r\n") {
		name, text, _ := strings.Cut(line, ":")
		text = strings.Trim(text, " \t")
		name, isEncoded := strings.CutSuffix(name, "-Base64")
		if isEncoded {
			decoded, _ := base64.StdEncoding.DecodeString(text) // the model reports a wrong value
			text = string(decoded)
		}
		headers[name] = text
	}
	r := newRecord(offset, headers)
	r.Key = headers["Key"]
	r.Timestamp = parseTimestamp(headers["Timestamp"])
	if headers["Null-Value"] != "true" {
		r.Value = append([]byte{}, value...)
	}
	return r
}

func newRecord(offset int64, headers map[string]string) model.Record {
	id := int(number(headers[idHeader]))
	if headers["Nats-Schedule"] != "" || strings.Contains(headers["Key"], scheduleToken) { // an export has only the key
		id = -id
	}
	return model.Record{ID: id, Offset: offset, Subject: headers[subjectHeader], Headers: headers}
}

// parseTimestamp returns 0 for a missing time, and for a year beyond 9999.
func parseTimestamp(text string) int64 {
	parsed, err := time.Parse(time.RFC3339Nano, text)
	if err != nil {
		return 0
	}
	return parsed.UnixMilli()
}
