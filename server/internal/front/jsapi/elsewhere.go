package jsapi

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

// coordinators sends requests of the API to the brokers that run the streams. The zero value is ready for use.
type coordinators struct {
	clients map[string]*coordinatorClient // by address
}

// askTime limits the wait for one answer of another broker.
const askTime = 3 * time.Second

// consumers returns all consumers of a stream. A broker that has failed is not asked again.
func (c *coordinators) consumers(ctx context.Context, address, stream string) (all []streams.ConsumerInfo, _ error) {
	one := c.clients[address]
	if one == nil {
		if c.clients == nil {
			c.clients = make(map[string]*coordinatorClient)
		}
		one = &coordinatorClient{}
		c.clients[address], one.failure = one, one.connect(ctx, address)
	}
	if one.failure == nil {
		all, one.failure = one.consumers(ctx, stream)
	}
	return all, one.failure
}

func (c *coordinators) close() {
	for _, one := range c.clients {
		if one.conn != nil {
			_ = one.conn.Close() // all answers were read
		}
	}
}

// coordinatorClient is the connection to one of these brokers. It connects as a client, which brokers of all versions
// serve.
type coordinatorClient struct {
	conn    net.Conn
	in      *bufio.Reader
	inbox   string
	failure error
}

func (c *coordinatorClient) connect(ctx context.Context, address string) (err error) {
	if address == "" {
		return errors.New("no running broker has the consumer groups")
	}
	if c.conn, err = (&net.Dialer{Timeout: askTime}).DialContext(ctx, "tcp", address); err != nil {
		return err
	}
	c.in, c.inbox = bufio.NewReader(c.conn), "_INBOX."+rand.Text()
	_, err = fmt.Fprintf(c.conn, "CONNECT {\"verbose\":false}\r\nSUB %s 1\r\n", c.inbox)
	return err
}

// consumers returns all consumers of a stream.
func (c *coordinatorClient) consumers(ctx context.Context, stream string) (all []streams.ConsumerInfo, _ error) {
	for {
		deadline := time.Now().Add(askTime)
		if end, ok := ctx.Deadline(); ok && end.Before(deadline) {
			deadline = end
		}
		if err := c.conn.SetDeadline(deadline); err != nil {
			return nil, err
		}
		var got struct {
			Error *streams.Fault `json:"error"`
			consumerPage
		}
		switch err := c.ask("CONSUMER.LIST."+stream, fmt.Sprintf(`{"offset":%d}`, len(all)), &got); {
		case err != nil:
			return nil, err
		case got.Error != nil && got.Error.ErrCode != streams.ErrNoStream.ErrCode:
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
