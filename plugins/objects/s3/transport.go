package s3

import (
	"net"
	"net/http"
	"net/http/httptrace"
)

// conflictCloser closes the connection after the status 412. MinIO closes its end without notice, which would fail the next
// request.
type conflictCloser struct{ http.RoundTripper }

func (c conflictCloser) RoundTrip(request *http.Request) (*http.Response, error) {
	var conn net.Conn
	trace := &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) { conn = info.Conn }}
	answer, err := c.RoundTripper.RoundTrip(request.WithContext(httptrace.WithClientTrace(request.Context(), trace)))
	if err == nil && answer.StatusCode == http.StatusPreconditionFailed {
		_ = conn.Close() // the status is the whole result
		_ = answer.Body.Close()
		answer.Body = http.NoBody
	}
	return answer, err
}
