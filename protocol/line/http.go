package line

import (
	"bytes"
	"errors"
	"strconv"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// ErrHTTP is wrapped by a NOT_SUPPORTED error if the peer sent an HTTP request. Any web page can make a browser send
// one to a server it can reach, so nothing after the request's first line is handled as a command. Answer it with
// AppendHTTPErr.
var ErrHTTP = errors.New("HTTP request on the text protocol port")

// httpVersion ends the first line of a request, with the digits of its version for 0.
const httpVersion = "HTTP/0.0"

// isHTTPRequest reports whether line is the first line of an HTTP request, "POST /path HTTP/1.1", whatever its method: some
// methods are verbs too. Only SEND takes any text behind its address, so there the target has to be one that is no address.
func isHTTPRequest(line []byte) bool {
	for len(line) > 0 && isBlank(line[len(line)-1]) {
		line = line[:len(line)-1]
	}
	at := len(line) - len(httpVersion)
	if at < len("M * ") || !isBlank(line[at-1]) {
		return false
	}
	for i, c := range line[at:] {
		if want := httpVersion[i]; c != want && (want != '0' || c < '0' || c > '9') {
			return false
		}
	}
	method, after := cutField(line[:at])
	target, _ := cutField(after)
	return len(target) > 0 && (!equalFold(method, "SEND") || isHTTPTarget(target))
}

// isHTTPTarget reports whether a field is the target of an HTTP request and not an address.
func isHTTPTarget(field []byte) bool {
	if len(field) == 0 {
		return false
	}
	colon, hash := bytes.IndexByte(field, ':'), bytes.IndexByte(field, '#')
	return field[0] == '/' || string(field) == "*" || colon > 0 && (hash < 0 || colon < hash)
}

// isHTTPHeader reports whether a line that begins with no verb is an HTTP header: "Host: example.com". It is the second line
// of a request whose first one was not recognised.
func isHTTPHeader(line []byte) bool {
	name, after, found := bytes.Cut(line, []byte{':'})
	return found && IsHeaderName(bytes.Trim(name, " \t")) && !bytes.HasPrefix(after, []byte("//"))
}

func errHTTP(what string) error {
	return errcode.Wrap(errcode.NotSupported, ErrHTTP, what+", and this port does not speak HTTP",
		"connect with trunkline, a NATS client or nc; nothing of the request was executed")
}

// AppendHTTPErr appends e as an HTTP response, which browsers and curl show. The connection is closed after it.
func AppendHTTPErr(dst []byte, e *errcode.Error) []byte {
	body := AppendErr(nil, e)
	dst = append(dst, "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\nX-Content-Type-Options: nosniff\r\n"+
		"Cache-Control: no-store\r\nConnection: close\r\nContent-Length: "...)
	dst = strconv.AppendInt(dst, int64(len(body)), 10)
	return append(append(dst, "\r\n\r\n"...), body...)
}
