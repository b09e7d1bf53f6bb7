package trunkline

import (
	"context"
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// BrowserLogin describes how a person gets a token from an identity provider.
type BrowserLogin = answer.BrowserLogin

// ProviderList is the result of Providers.
type ProviderList struct {
	Providers []BrowserLogin // empty if the server offers no login with a browser
	UsesTLS   bool           // the list was received over TLS
}

// Providers lists the identity providers at which people can log in to a server. It takes the arguments of Dial, and
// applies their TLS settings, but sends no credentials.
func Providers(ctx context.Context, url string, opts ...Option) (*ProviderList, error) {
	c := &Client{opt: newOptions(opts)}
	if err := errors.Join(c.opt.err, c.opt.readURL(url)); err != nil {
		return nil, err
	}
	c.opt.Connect = c.connect
	list := new(ProviderList)
	c.opt.providers = list
	dialer := link.NewDialer(&c.opt.Options, "client", false)
	conn, _, _, err := dialer.Connect(ctx)
	if err != nil {
		return nil, err
	}
	conn.Close()
	return list, nil
}

// listProviders sends PROVIDERS instead of CONNECT.
func (g *greeter) listProviders(usesTLS bool) error {
	list := g.opt.providers
	*list = ProviderList{UsesTLS: usesTLS}
	_, _ = fmt.Fprint(g.conn, "PROVIDERS\r\n") // after a failure the read fails too, with the server's reason
	for {
		if err := g.read(); err != nil {
			return err
		}
		switch g.frame.Kind {
		case line.FrameInfo, line.FramePing:
		case line.FrameData:
			return decode("PROVIDERS", g.frame.Payload, &list.Providers)
		case line.FrameErr, line.FrameAsyncErr:
			if errcode.Code(g.frame.Code) == errcode.NotSupported { // tlfake has no providers
				return nil
			}
			return g.refusal()
		default:
			return violation("%s answers PROVIDERS with something else", g.to.Address)
		}
	}
}
