package standby

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/config/secretfile"
	"github.com/trunkline-mq/trunkline/internal/config/tlsconf"
	"github.com/trunkline-mq/trunkline/internal/system/smallfile"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/plugins/bridge/nats"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/mirror"
)

const (
	// readersMax is the number of connections for records. Each carries several requests at once.
	readersMax = 4
	// requestTimeout is the deadline of a request to a Trunkline server, which has shorter limits of its own.
	requestTimeout = 40 * time.Second
	// sourcePing is the time of silence after which a connection is tested.
	sourcePing = 5 * time.Second
)

// connections lead to one broker of the source. None of them is ever replaced, so the mirror notices each restart of that
// broker, and compares the logs again.
type connections struct {
	main    *trunkline.Client
	slow    *trunkline.Client // for the logs whose last read has failed, because a server handles the requests of a connection in turn
	readers [readersMax]*trunkline.Client
	turn    atomic.Uint32
	failure atomic.Pointer[error] // of the first connection that has ended
}

// dialPrimary tries the configured addresses, and then the others. It tries the address avoided last.
func dialPrimary(ctx context.Context, c *bridge.Mirror, dialer nats.Dialer, others []string, avoided string) (*connections, error) {
	options, err := loginOptions(c)
	if err != nil {
		return nil, err
	}
	options = append(options, trunkline.WithoutRetry(), trunkline.WithDialer(dialer.DialContext),
		trunkline.WithName("mirror "+c.Name), trunkline.WithPingInterval(sourcePing))
	ctx, cancel := context.WithTimeout(ctx, 2*mirror.SourceTimeout)
	defer cancel()
	all := new(connections)
	all.main, err = trunkline.Dial(ctx, strings.Join(orderAddresses(c.Brokers(), others, avoided), ","), options...)
	if err != nil {
		return nil, fmt.Errorf("connect to Trunkline at %s: %w", c.Trunkline, err)
	}
	var dials errgroup.Group
	for _, client := range all.further() {
		dials.Go(func() (err error) {
			*client, err = trunkline.Dial(ctx, all.main.Address(), append(slices.Clip(options), trunkline.WithLoginOf(all.main))...)
			return err
		})
	}
	if err := dials.Wait(); err != nil {
		all.close()
		return nil, fmt.Errorf("connect to Trunkline at %s: %w", c.Trunkline, err)
	}
	return all, nil
}

func orderAddresses(configured, others []string, avoided string) []string {
	all := slices.Clone(configured)
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	for _, address := range others {
		if !slices.Contains(all, address) {
			all = append(all, address)
		}
	}
	if i := slices.Index(all, avoided); i >= 0 {
		all = append(slices.Delete(all, i, i+1), avoided)
	}
	return all
}

// loginOptions reads the files for each attempt, so that they can be renewed.
func loginOptions(c *bridge.Mirror) (options []trunkline.Option, err error) {
	connection := c.Connection()
	if err := connection.CheckFiles(); err != nil {
		return nil, err
	}
	secret := cmp.Or(c.Password, c.Token, c.NKeyText)
	switch {
	case c.PasswordFile != "":
		secret, err = secretfile.Read("password_file", c.PasswordFile, secretfile.LineBytesMax)
	case c.TokenFile != "":
		secret, err = secretfile.Read("token_file", c.TokenFile, secretfile.LineBytesMax)
	case c.NKey != "":
		var text []byte
		text, err = smallfile.Read(c.NKey)
		secret = string(text)
	}
	switch {
	case err != nil:
		return nil, err
	case c.User != "":
		options = append(options, trunkline.WithPassword(c.User, secret))
	case c.Token+c.TokenFile != "":
		options = append(options, trunkline.WithToken(secret))
	case c.NKey+c.NKeyText != "":
		options = append(options, trunkline.WithNKey(secret))
	}
	if c.TLS == nil {
		return options, nil
	}
	config, _, err := tlsconf.Files{Section: "tls", Cert: c.TLS.Cert, Key: c.TLS.Key, KeyText: c.TLS.KeyText, CA: c.TLS.CA}.Load()
	return append(options, trunkline.WithTLS(config)), err
}

func (c *connections) further() []**trunkline.Client {
	all := []**trunkline.Client{&c.slow}
	for i := range c.readers {
		all = append(all, &c.readers[i])
	}
	return all
}

func (c *connections) close() {
	for _, client := range append(c.further(), &c.main) {
		if *client != nil {
			_ = (*client).Close() // it has only read
		}
	}
}

// command sends a request on one of the readers.
func (c *connections) command(ctx context.Context, text string) ([]byte, error) {
	return c.commandOn(ctx, c.readers[c.turn.Add(1)%readersMax], text)
}

func (c *connections) commandOn(ctx context.Context, client *trunkline.Client, text string) ([]byte, error) {
	data, err := commandOf(client)(ctx, text)
	if _, hasResponded := errors.AsType[*trunkline.ServerError](err); err != nil && !hasResponded {
		c.failure.CompareAndSwap(nil, &err)
	}
	return data, err
}

// command sends a request to the source or to the mirror's own server.
type command func(ctx context.Context, text string) ([]byte, error)

func commandOf(client *trunkline.Client) command {
	return func(ctx context.Context, text string) ([]byte, error) {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		return client.Command(ctx, text, nil)
	}
}

// ask decodes the JSON of a response.
func (send command) ask(ctx context.Context, text string, result any) error {
	data, err := send(ctx, text)
	if err != nil {
		return err
	}
	return json.Unmarshal(data, result)
}

func readRequest(topicID string, id partition.ID, from record.Offset, bytes int) string {
	return fmt.Sprintf("BACKUP READ %s %d %d %d", topicID, id, from, bytes)
}

// recordSum returns mirroring.Sum of the record at an offset, if the log has it.
func (send command) recordSum(ctx context.Context, topicID string, id partition.ID, at record.Offset) (sum uint32, found bool, _ error) {
	data, err := send(ctx, readRequest(topicID, id, at, 1))
	if errors.Is(err, trunkline.ErrOffsetOutOfRange) {
		return 0, false, nil
	}
	if err != nil {
		return 0, false, err
	}
	b, _, err := mirror.CutBatch(data)
	if b == nil {
		return 0, false, err
	}
	return mirror.SumAt(b, at)
}
