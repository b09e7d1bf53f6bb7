package tokenclients

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// TokenFunc returns a function that reads the file, or reuses a token of the endpoint until shortly before its expiry.
func (o Options) TokenFunc() func(context.Context) (string, error) {
	if o.TokenFile != "" {
		return func(context.Context) (string, error) {
			text, err := os.ReadFile(o.TokenFile)
			return strings.TrimSpace(string(text)), err
		}
	}
	config := clientcredentials.Config{TokenURL: o.TokenURL, ClientID: o.ClientID, ClientSecret: o.ClientSecret}
	source := config.TokenSource(context.WithValue(context.Background(), oauth2.HTTPClient, &http.Client{Timeout: harness.Patience}))
	return func(context.Context) (string, error) {
		token, err := source.Token()
		if err != nil {
			return "", err
		}
		return token.AccessToken, nil
	}
}

func (r *Run) startFranz() sendFunc {
	ctx, getToken := r.t.Context(), r.options.TokenFunc()
	login := oauth.Oauth(func(ctx context.Context) (oauth.Auth, error) {
		token, err := getToken(ctx)
		return oauth.Auth{Token: token}, err
	})
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(r.options.Kafka, ",")...), kgo.SASL(login),
		kgo.DefaultProduceTopic(r.name), kgo.ConsumeTopics(r.name), kgo.ConsumerGroup(r.name))
	r.require(err)
	r.t.Cleanup(client.Close)
	r.tasks.Go(func() {
		for ctx.Err() == nil {
			fetches := client.PollFetches(ctx)
			fetches.EachRecord(func(record *kgo.Record) { r.add(r.consumed, string(record.Value)) })
			fetches.EachError(func(_ string, _ int32, err error) {
				// After the loss of its coordinator, the client reports that it joins the group again.
				if _, rejoins := errors.AsType[*kgo.ErrGroupSession](err); !rejoins || errors.Is(err, kerr.SaslAuthenticationFailed) {
					r.succeeded(err)
				}
			})
		}
	})
	return func(value string) {
		client.Produce(ctx, kgo.KeyStringRecord(value, value), func(_ *kgo.Record, err error) {
			if r.succeeded(err) {
				r.add(r.acked, value)
			}
		})
	}
}

func (r *Run) startNATS() sendFunc {
	ctx, getToken := r.t.Context(), r.options.TokenFunc()
	conn, err := nats.Connect(r.options.Client,
		nats.IgnoreAuthErrorAbort(), nats.MaxReconnects(-1),
		nats.TokenHandler(func() string {
			token, err := getToken(ctx)
			r.succeeded(err)
			return token
		}),
		nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) {
			if errors.Is(err, nats.ErrAuthorization) || errors.Is(err, nats.ErrPermissionViolation) {
				r.succeeded(err)
			}
		}),
		nats.ClosedHandler(func(c *nats.Conn) { r.succeeded(fmt.Errorf("the connection is closed: %w", c.LastError())) }))
	r.require(err)
	r.t.Cleanup(conn.Close)
	js, err := jetstream.New(conn)
	r.require(err)
	consumer, err := js.CreateOrUpdateConsumer(ctx, r.name, jetstream.ConsumerConfig{Durable: r.name})
	r.require(err)
	consuming, err := consumer.Consume(func(m jetstream.Msg) {
		r.add(r.consumed, string(m.Data()))
		_ = m.Ack() // otherwise the message is delivered again
	})
	r.require(err)
	r.t.Cleanup(consuming.Stop)
	// The library leaves it to the application to repeat a publish that a reconnect has interrupted.
	return func(value string) {
		for ctx.Err() == nil {
			_, err := js.Publish(ctx, r.name, []byte(value), jetstream.WithMsgID(value))
			if err == nil {
				r.add(r.acked, value)
				return
			}
			r.t.Logf("%s repeats a publish: %v", r.name, err)
			_ = backoff.Sleep(ctx, time.Second)
		}
	}
}

func (r *Run) startGo() sendFunc {
	ctx := r.t.Context()
	setup, cancel := context.WithTimeout(ctx, harness.Patience)
	defer cancel()
	client, err := trunkline.Dial(setup, r.options.Client, trunkline.WithTokenFunc(r.options.TokenFunc()))
	r.require(err)
	r.t.Cleanup(func() { _ = client.Close() })
	producer, err := client.NewProducer()
	r.require(err)
	consumer, err := client.NewGroupConsumer(setup, r.name, []string{r.name})
	r.require(err)
	r.tasks.Go(func() {
		for record, err := range consumer.Records(ctx) {
			if r.succeeded(err) {
				r.add(r.consumed, string(record.Value))
			}
		}
	})
	return func(value string) {
		if _, err := producer.ProduceSync(ctx, r.name+"#"+value, &trunkline.Message{Value: []byte(value)}); r.succeeded(err) {
			r.add(r.acked, value)
		}
	}
}
