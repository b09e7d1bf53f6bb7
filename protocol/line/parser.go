// Package line implements the text of the line protocol. Parser reads what a client sends, the Append functions write
// what a server sends, FrameParser reads what a client receives, and other functions handle NATS header blocks. The
// package has no I/O, clock or goroutines; input may be split at any byte.
//
// The grammar is a superset of the NATS client protocol. Control lines end in CRLF or LF. Fields are separated by
// spaces or tabs. Verbs may be in any case. Empty lines are ignored. A payload has exactly the announced number of
// bytes and is followed by a line end.
package line

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sync"
	"unicode"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Limits limits the memory that a peer can make a Parser use.
type Limits struct {
	ControlLine int // bytes of a control line without its end; for SEND, of verb and address
	Payload     int // bytes of a payload, headers included, or of SEND's text
}

// Command is one parsed command. Its slices alias the parser's buffer and are valid until its next Buffer call.
type Command struct {
	Verb Verb
	// Word is the verb as the client wrote it.
	Word []byte
	// Args are the fields after the verb, without payload sizes. CONNECT has one, its JSON; SEND has its address.
	Args [][]byte
	// Header is the header block of an HPUB.
	Header []byte
	// Payload is the body of a PUB, HPUB or SEND.
	Payload []byte
	// Err, when not nil, refuses the command; the stream is in step and the connection stays open.
	Err *errcode.Error
}

// ErrPayload is wrapped by a BAD_SIZE error if a payload exceeds the limit.
var ErrPayload = errors.New("payload is too large")

// ErrTextForSize is wrapped by a BAD_SIZE error if the size fields of a PUB or HPUB contain no digit, as when a person types
// the text of a record there. If no payload follows, the caller may continue after SkipLine.
var ErrTextForSize = errors.New("the size has no digit")

// sizeDigitsMax is NATS's bound on a size: nine digits cannot overflow.
const sizeDigitsMax = 9

const (
	bufferBytesMin = 1 << 10  // an idle connection's buffer
	bufferBytesMax = 64 << 10 // grown to under load; a larger payload is read into a shared buffer for as long as it lasts
	bodyBytesMax   = 4 << 20  // of a shared buffer that is kept: a larger payload is an exception
)

// bodies holds buffers for payloads that exceed a parser's own buffer. Parsers share them, so that large payloads need
// no new memory each, and idle parsers hold none.
var bodies = sync.Pool{New: func() any { return new([]byte) }}

// ErrPlain is the cause of the refusal of a client without TLS.
var ErrPlain = errors.New("the client does not use TLS")

// ErrKafka is the cause of the refusal of input that begins like the first request of Kafka's clients.
var ErrKafka = errors.New("the client uses the Kafka protocol")

// A TLS client starts with these two bytes, and no verb does. It gets an error at once, because its greeting may
// contain no line end, and then both sides would wait for each other.
const tlsHandshake, tlsMajor = 0x16, 0x03

// Parser takes a client's byte stream apart. Read into Buffer, say how much with Advance, then call Next until it
// reports false. It is not safe for concurrent use.
type Parser struct {
	limits Limits
	buf    []byte
	r, w   int // buf[r:w] is not yet consumed
	seen   int // buf[r:r+seen] holds no LF
	need   int // bytes from r on without which the pending command cannot be whole
	filled bool
	own    []byte  // the parser's own buffer while buf is a shared one
	shared *[]byte // nil: buf is the parser's own
}

// NewParser returns a parser for a fresh connection.
func NewParser(l Limits) *Parser {
	return &Parser{limits: l, buf: make([]byte, bufferBytesMin)}
}

// Buffer returns free space to read into, at least one byte. Slices of earlier commands are void after the call.
func (p *Parser) Buffer() []byte {
	if p.Rest(); p.r == p.w {
		p.r, p.w = 0, 0
	}
	size := len(p.buf)
	if p.filled && size < bufferBytesMax {
		size = min(2*size, bufferBytesMax)
	}
	if p.need > size {
		size = p.need + 1 // and the LF behind a CR that was not asked for
	}
	pending := p.w - p.r
	if pending == size {
		size *= 2 // a SEND text of unknown length; bounded by the limits in Next
	}
	switch {
	case size > len(p.buf):
		p.grow(size)
	case p.r > 0 && (len(p.buf)-p.w < len(p.buf)/2 || p.r+p.need > len(p.buf)):
		copy(p.buf, p.buf[p.r:p.w])
		p.r, p.w = 0, pending
	}
	p.filled = false
	return p.buf[p.w:]
}

// grow replaces the buffer by one of size bytes that starts with the unread input.
func (p *Parser) grow(size int) {
	if size <= cap(p.buf) {
		p.buf = p.buf[:size]
		p.w, p.r = copy(p.buf, p.buf[p.r:p.w]), 0
		return
	}
	if size <= bufferBytesMax {
		grown := make([]byte, size)
		p.w, p.r, p.buf = copy(grown, p.buf[p.r:p.w]), 0, grown
		return
	}
	shared, _ := bodies.Get().(*[]byte)
	if cap(*shared) < size {
		*shared = make([]byte, size)
	}
	n := copy((*shared)[:size], p.buf[p.r:p.w])
	if p.shared == nil {
		p.own = p.buf
	} else {
		p.release()
	}
	p.buf, p.shared = (*shared)[:size], shared
	p.r, p.w = 0, n
}

// Rest returns an empty shared buffer to the pool. Slices of earlier commands are invalid after the call.
func (p *Parser) Rest() {
	if p.shared != nil && p.r == p.w && p.need == 0 {
		p.r, p.w = 0, 0
		p.giveBack()
	}
}

// giveBack replaces an empty shared buffer by the parser's own.
func (p *Parser) giveBack() {
	p.release()
	p.buf, p.own = p.own, nil
}

// release lets others have the shared buffer.
func (p *Parser) release() {
	share(p.shared)
	p.shared = nil
}

// share puts a buffer where the next one is taken from, unless it is an exception.
func share(b *[]byte) {
	if cap(*b) <= bodyBytesMax {
		bodies.Put(b)
	}
}

// Body is a shared buffer that was taken from a Parser, with the payload of a command in it.
type Body struct{ shared *[]byte }

// Free lets others have the buffer; the payload is void then. It is called once.
func (b *Body) Free() { share(b.shared) }

// TakeBody hands over the buffer that contains the command that Next returned last. Its payload stays valid until the
// Body is freed; its other fields become invalid. It returns nil if the command is in the parser's own buffer, from
// which the payload must be copied.
func (p *Parser) TakeBody() *Body {
	rest := p.buf[p.r:p.w]
	if p.shared == nil || len(rest) > len(p.own) {
		return nil
	}
	b := &Body{p.shared}
	p.buf, p.own, p.shared = p.own, nil, nil
	p.r, p.w, p.filled = 0, copy(p.buf, rest), false
	return b
}

// Advance says that n bytes were read into the last Buffer.
func (p *Parser) Advance(n int) {
	p.w += n
	p.filled = p.w == len(p.buf)
}

// Buffered reports how many bytes wait for the rest of their command.
func (p *Parser) Buffered() int { return p.w - p.r }

// OpenLine reports whether the unread input is an incomplete control line.
func (p *Parser) OpenLine() bool { return p.w > p.r && bytes.IndexByte(p.buf[p.r:p.w], '\n') < 0 }

// Unread returns the input that Next has not returned yet. It is valid until the next Buffer call.
func (p *Parser) Unread() []byte { return p.buf[p.r:p.w] }

// HandOver splits the unread input. p keeps the commands that taken, a copy of p, has already parsed. next gets the
// rest and replaces the buffer for further reads. So one goroutine can handle p's commands while another reads.
func (p *Parser) HandOver(taken, next *Parser) {
	rest := p.buf[taken.r:p.w]
	if next.r, next.w = 0, 0; next.shared != nil {
		next.giveBack()
	}
	if size := max(len(rest), min(len(p.buf), bufferBytesMax)); len(next.buf) < len(rest) || p.filled && len(next.buf) < size {
		next.grow(size)
	}
	next.w = copy(next.buf, rest)
	next.seen, next.need, next.filled = taken.seen, taken.need, p.filled
	p.w, p.seen, p.need, p.filled = taken.r, 0, 0, false
}

// isKafka reports whether input begins with a small size and the key of ApiVersions or Metadata, within one line.
func isKafka(input []byte) bool {
	const apiVersions, metadata = 18, 3
	return len(input) >= 6 && input[1] == 0 && input[2] != '\n' && input[3] != '\n' && input[4] == 0 && (input[5] == apiVersions || input[5] == metadata)
}

// Next parses the next complete command. It returns false if none is complete yet. An error is an *errcode.Error after
// which the connection must be closed: the rest of the input cannot be parsed, and Next must not be called again.
// ErrTextForSize is the only exception.
func (p *Parser) Next(c *Command) (bool, error) {
	for {
		pending := p.buf[p.r:p.w]
		if len(pending) == 0 || len(pending) < p.need || len(pending) == 1 && pending[0] == tlsHandshake {
			return false, nil
		}
		if pending[0] == tlsHandshake && pending[1] == tlsMajor {
			return false, errcode.New(errcode.NotSupported, "this looks like TLS, which this server does not speak", "connect without it")
		}
		if pending[0] == 0 && isKafka(pending) {
			return false, errcode.Wrap(errcode.NotSupported, ErrKafka, "this looks like the Kafka protocol, which has its own port",
				"give the client the address of kafka.listen, which --kafka sets")
		}
		lf := bytes.IndexByte(pending[p.seen:], '\n')
		if lf < 0 {
			p.seen = len(pending)
			return false, p.checkOpenLine(pending)
		}
		lf += p.seen
		p.seen = lf
		line := trimCR(pending[:lf])
		c.reset()
		if isHTTPRequest(line) {
			return false, errHTTP("this is an HTTP request")
		}
		c.Word, line = cutField(line)
		if len(c.Word) == 0 {
			p.consume(lf + 1)
			continue
		}
		if c.Verb = lookupFast(c.Word); c.Verb == Unknown && isHTTPHeader(trimCR(pending[:lf])) {
			return false, errHTTP("this is a header of an HTTP request")
		}
		return p.take(c, line, lf+1)
	}
}

// SkipLine discards the line for which Next has returned ErrTextForSize.
func (p *Parser) SkipLine() { p.consume(p.seen + 1) }

func (p *Parser) consume(n int) { p.r += n; p.seen, p.need = 0, 0 }

func (c *Command) reset() {
	*c = Command{Args: c.Args[:0]}
}

// take fills c from the rest of the line after the verb; end is the offset after the line's LF.
func (p *Parser) take(c *Command, line []byte, end int) (bool, error) {
	kind := verbs[c.Verb].shape
	if kind != text && len(trimCR(p.buf[p.r:p.r+end-1])) > p.limits.ControlLine {
		if err := p.checkLongLine(c.Verb, len(trimCR(p.buf[p.r:p.r+end-1]))); err != nil {
			return false, err
		}
	}
	switch kind {
	case text:
		return p.takeText(c, line, end)
	case rest:
		if arg := bytes.Trim(line, " \t"); len(arg) > 0 {
			c.Args = append(c.Args, arg)
		}
	default:
		c.Args = splitFields(c.Args, line)
	}
	switch {
	case kind == payload, kind == headers:
		return p.takePayload(c, end)
	case kind == maybe && len(c.Args) == 1 && parseSize(c.Args[0]) >= 0:
		return p.takeBody(c, end, 0, parseSize(c.Args[0]))
	}
	if c.Verb == Unknown {
		c.Err = badVerb(c.Word)
	} else {
		c.refuseUnoffered()
	}
	p.consume(end)
	return true, nil
}

// takeText is SEND: exactly one blank after the address, then data.
func (p *Parser) takeText(c *Command, line []byte, end int) (bool, error) {
	addr, data := cutField(line)
	if head := len(trimCR(p.buf[p.r:p.r+end-1])) - len(data); head > p.limits.ControlLine {
		return false, p.lineTooLong()
	}
	if len(data) > 0 {
		data = data[1:]
	}
	if len(data) > p.limits.Payload {
		return false, p.textTooLarge()
	}
	if len(addr) == 0 {
		c.Err = badArgs(Send, "SEND names no address")
	} else {
		c.Args = append(c.Args, addr)
	}
	c.Payload = data
	p.consume(end)
	return true, nil
}

// takePayload reads the sizes off c.Args and the payload behind the line.
func (p *Parser) takePayload(c *Command, end int) (bool, error) {
	row := &verbs[c.Verb]
	sizes := 1
	if row.shape == headers {
		sizes = 2
	}
	if len(c.Args) < sizes+row.min {
		// A client that omits the size sends no payload, so the next line can still be parsed.
		c.Err = errcode.New(errcode.BadArgs, fmt.Sprintf("%s has %d arguments", c.Verb, len(c.Args)), "use "+sizeHint(c.Verb))
		p.consume(end)
		return true, nil
	}
	total := parseSize(c.Args[len(c.Args)-1])
	if total < 0 {
		err := errcode.New(errcode.BadSize, fmt.Sprintf("%q is not a size", echo(c.Args[len(c.Args)-1])), sizeHint(c.Verb))
		if (c.Verb == Pub || c.Verb == HPub) && !slices.ContainsFunc(c.Args[len(c.Args)-sizes:], hasDigit) {
			err.Err = ErrTextForSize
		}
		return false, err
	}
	header := 0
	if sizes == 2 {
		if header = parseSize(c.Args[len(c.Args)-2]); header < 0 {
			return false, badSize(fmt.Sprintf("%q is not a size", echo(c.Args[len(c.Args)-2])), sizeHint(c.Verb))
		}
		if header > total {
			c.Err = errcode.New(errcode.BadHeaders, fmt.Sprintf("header size %d exceeds total size %d", header, total),
				"the total counts header and body together")
			header = total
		}
	}
	if c.Args = c.Args[:len(c.Args)-sizes]; len(c.Args) > row.max {
		c.Err = badArgs(c.Verb, fmt.Sprintf("%s has %d arguments", c.Verb, len(c.Args)+sizes))
	}
	return p.takeBody(c, end, header, total)
}

func (p *Parser) takeBody(c *Command, end, header, total int) (bool, error) {
	if total > p.limits.Payload {
		return false, p.payloadTooLarge(total)
	}
	have := p.w - p.r
	body := p.buf[p.r+end : p.w]
	if len(body) <= total {
		p.need = end + total + 1
		return false, nil
	}
	after := total + 1
	if body[total] == '\r' {
		if len(body) == after {
			p.need = have + 1
			return false, nil
		}
		after++
	}
	if body[after-1] != '\n' {
		return false, badSize(fmt.Sprintf("%s's payload of %d bytes is not followed by a line end", c.Verb, total),
			"send exactly the announced number of bytes, then CRLF or LF")
	}
	if verbs[c.Verb].shape == headers {
		c.Header = body[:header:header]
	}
	c.Payload = body[header:total:total]
	c.refuseUnoffered()
	p.consume(end + after)
	return true, nil
}

// checkOpenLine decides whether a line that has no end yet may still become one.
func (p *Parser) checkOpenLine(pending []byte) error {
	if len(pending) <= p.limits.ControlLine+1 { // +1: the CR of a CRLF to come
		return nil
	}
	word, after := cutField(pending)
	if verb := lookupFast(word); verb != Send {
		if target, _ := cutField(after); verb == Unknown && isHTTPTarget(target) {
			return errHTTP("this looks like an HTTP request with a long address")
		}
		return p.checkLongLine(verb, len(pending)-1)
	}
	_, data := cutField(after)
	if len(pending)-len(data) > p.limits.ControlLine+1 {
		return p.lineTooLong()
	}
	if len(data)-2 > p.limits.Payload { // its blank, and the CR to come
		return p.textTooLarge()
	}
	return nil
}

// TokenLineBytesMax replaces a lower Limits.ControlLine for the verbs that carry a token, which may have 32 KiB.
const TokenLineBytesMax = 36 << 10

// ErrTokenLine is wrapped by the LINE_TOO_LONG error for such a verb.
var ErrTokenLine = errors.New("the credentials are too long")

// checkLongLine decides about a line that exceeds Limits.ControlLine.
func (p *Parser) checkLongLine(v Verb, size int) error {
	switch {
	case v != Connect && v != Auth && v != User:
		return p.lineTooLong()
	case size > TokenLineBytesMax:
		return errcode.Wrap(errcode.LineTooLong, ErrTokenLine, fmt.Sprintf("control line exceeds %d bytes", max(p.limits.ControlLine, TokenLineBytesMax)),
			"a token may have at most 32 KiB")
	}
	return nil
}

func (p *Parser) lineTooLong() error {
	return errcode.New(errcode.LineTooLong, fmt.Sprintf("control line exceeds %d bytes", p.limits.ControlLine),
		"end the line, or send large data as a payload")
}

func (p *Parser) payloadTooLarge(n int) error {
	return errcode.Wrap(errcode.BadSize, ErrPayload, fmt.Sprintf("payload of %d bytes exceeds this server's limit of %d", n, p.limits.Payload),
		"split it, or raise limits.payload")
}

// textTooLarge does not say how large: the text need not have ended.
func (p *Parser) textTooLarge() error {
	return errcode.Wrap(errcode.BadSize, ErrPayload, fmt.Sprintf("SEND's text exceeds this server's limit of %d bytes", p.limits.Payload),
		"split it, or raise limits.payload")
}

func (c *Command) refuseUnoffered() {
	if c.Err == nil && !verbs[c.Verb].offered {
		c.Err = errcode.New(errcode.NotSupported, "this server does not support "+c.Verb.String()+" yet", "HELP lists the supported verbs")
	}
}

func badVerb(word []byte) *errcode.Error {
	hint := "HELP lists the verbs"
	if v := Nearest(word); v != Unknown {
		hint = "did you mean " + v.String() + "? " + hint
	}
	return errcode.New(errcode.BadVerb, fmt.Sprintf("unknown verb %q", echo(word)), hint)
}

func badArgs(v Verb, what string) *errcode.Error {
	return errcode.New(errcode.BadArgs, what, "use "+v.Usage())
}

func badSize(what, hint string) error { return errcode.New(errcode.BadSize, what, hint) }

func sizeHint(v Verb) string {
	if v == Pub || v == HPub {
		return v.Usage() + ", or SEND <address> <text>"
	}
	return v.Usage()
}

// echo limits how much of a peer's input is repeated in an error.
func echo(b []byte) []byte { return b[:min(len(b), 64)] }

// parseSize reads a payload size: decimal digits only, at most nine. Anything else is -1.
func parseSize(b []byte) int {
	if len(b) == 0 || len(b) > sizeDigitsMax {
		return -1
	}
	n := 0
	for _, c := range b {
		if c < '0' || c > '9' {
			return -1
		}
		n = n*10 + int(c-'0')
	}
	return n
}

func hasDigit(b []byte) bool { return bytes.ContainsFunc(b, unicode.IsDigit) }

func isBlank(c byte) bool { return c == ' ' || c == '\t' }

// cutField returns the first field of b and the rest after its separator.
func cutField(b []byte) (field, after []byte) {
	start := 0
	for start < len(b) && isBlank(b[start]) {
		start++
	}
	end := start
	for end < len(b) && !isBlank(b[end]) {
		end++
	}
	return b[start:end], b[end:]
}

func splitFields(dst [][]byte, b []byte) [][]byte {
	for {
		var field []byte
		if field, b = cutField(b); len(field) == 0 {
			return dst
		}
		dst = append(dst, field)
	}
}

func trimCR(b []byte) []byte {
	if n := len(b); n > 0 && b[n-1] == '\r' {
		return b[:n-1]
	}
	return b
}
