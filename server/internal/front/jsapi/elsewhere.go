package jsapi

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// coordinatorClient sends requests of the API to the broker that runs the groups. It connects as a client, which
// brokers of all versions serve. The zero value is ready for use.
type coordinatorClient struct {
	conn  net.Conn // nil before the first request
	in    *bufio.Reader
	inbox string
}

func (c *coordinatorClient) close() {
	if c.conn != nil {
		_ = c.conn.Close() // all answers were read
	}
}

// connect opens the connection, which lasts until the deadline of ctx.
func (c *coordinatorClient) connect(ctx context.Context, address string) (err error) {
	if address == "" {
		return errors.New("no running broker has the consumer groups")
	}
	if c.conn, err = new(net.Dialer).DialContext(ctx, "tcp", address); err != nil {
		return err
	}
	c.in, c.inbox = bufio.NewReader(c.conn), "_INBOX."+datadir.RandomID()
	deadline, _ := ctx.Deadline()
	_, err = fmt.Fprintf(c.conn, "CONNECT {\"verbose\":false}\r\nSUB %s 1\r\n", c.inbox)
	return errors.Join(err, c.conn.SetDeadline(deadline))
}

// consumers returns all consumers of a stream.
func (c *coordinatorClient) consumers(ctx context.Context, address, stream string) (all []consumerInfoBody, _ error) {
	if c.conn == nil {
		if err := c.connect(ctx, address); err != nil {
			return nil, err
		}
	}
	for {
		var got struct {
			Error *fault `json:"error"`
			consumerPage
		}
		switch err := c.ask("CONSUMER.LIST."+stream, fmt.Sprintf(`{"offset":%d}`, len(all)), &got); {
		case err != nil:
			return nil, err
		case got.Error != nil && got.Error.ErrCode != codeNoStream:
			return nil, errors.New(got.Error.Description)
		}
		if all = append(all, got.Consumers...); len(all) >= got.Total || len(got.Consumers) == 0 {
			return all, nil
		}
	}
}

// ask sends a request and decodes the answer, which is one line of JSON.
func (c *coordinatorClient) ask(subject, body string, answer any) error {
	if _, err := fmt.Fprintf(c.conn, "PUB %s%s %s %d\r\n%s\r\n", apiPrefix, subject, c.inbox, len(body), body); err != nil {
		return err
	}
	for {
		switch text, err := c.in.ReadString('\n'); {
		case err != nil:
			return err
		case strings.HasPrefix(text, "-ERR"):
			return errors.New(strings.TrimSpace(text))
		case strings.HasPrefix(text, "{"):
			return json.Unmarshal([]byte(text), answer)
		}
	}
}
