// Package sdk provides the main function of a plugin:
//
//	func main() {
//		sdk.Serve(sdk.Plugin{Kind: "partitioner", Name: "mine", Version: "1.0.0", Partitioner: mine{}})
//	}
//
// An author implements one Go interface of plugins/<kind>. Serve does the rest: configuration, handshake, gRPC, health
// checks and shutdown. Logger writes to the host's log. AUTHORING.md in this directory explains each step.
//
// The process must be started by trunkline-server or a compatible host. The package restarts nothing and keeps no
// state. A panic ends the process, and the host starts another.
package sdk

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"sync"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/go-plugin"
	"google.golang.org/grpc"
	grpcmetadata "google.golang.org/grpc/metadata"

	"github.com/trunkline-mq/trunkline/internal/system/sys"
	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/plugins/internal/handshake"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/plugins/partitioner"
	"github.com/trunkline-mq/trunkline/plugins/storage"
)

// The kinds of plugins.
const (
	KindStorage     = "storage"
	KindMetadata    = "metadata"
	KindPartitioner = "partitioner"
	KindBridge      = "bridge"
	KindObjects     = "objects"
	KindAuth        = "auth"
)

// Plugin describes the implementation that a process serves. A process serves one kind.
type Plugin struct {
	Kind    string // one of the Kind constants
	Name    string // as in the configuration
	Version string

	// Config is a pointer to a struct with the defaults. Serve reads the operator's configuration into it, as the
	// function Config does. Nil: there is nothing to configure, or the author calls Config.
	Config any
	// Setup makes the implementation, when Config was read. An error ends the plugin, and the operator reads why. Nil:
	// the implementation is given.
	Setup func(p *Plugin) error

	Storage     storage.Plugin
	Metadata    metadata.Store
	Partitioner partitioner.Partitioner
	Bridge      bridge.Bridge
	Objects     objects.Store
	Auth        auth.Authenticator // may also be an auth.Redeemer
}

// notByHand is printed if a person starts a plugin.
const notByHand = "this is a Trunkline plugin, run by trunkline-server"

// Serve serves p until the host asks it to stop or ends, and then exits the process; it does not return. If the host
// asks and the implementation has a method Close() error, or else Stop() error, Serve calls it after the last answer.
// Other calls may still be in progress. If the implementation has a method Failed() <-chan struct{}, the process exits
// when that channel is closed, and the host starts another.
//
// Open files and connections in Setup. Print nothing to standard output before Serve, because its first line is the
// handshake.
func Serve(p Plugin) {
	if os.Getenv(handshake.CookieKey) != handshake.CookieValue {
		fmt.Fprintln(os.Stderr, notByHand)
		os.Exit(1)
	}
	signal.Ignore(os.Interrupt) // a terminal's Ctrl-C is for the host, which then asks us to end
	parent, err := watchParent(sys.OpenProcess, func() { os.Exit(1) })
	if err != nil {
		Fatal(err)
	}
	if err := p.setUp(); err != nil {
		Fatal(err)
	}
	offer, err := p.prepare()
	if err != nil {
		Fatal(err)
	}
	var wg sync.WaitGroup
	over := make(chan struct{})
	if f, ok := offer.impl.(interface{ Failed() <-chan struct{} }); ok {
		wg.Go(func() {
			select {
			case <-f.Failed():
				Fatal(errors.New("the plugin gives up, see above; the host starts it again"))
			case <-over:
			}
		})
	}
	plugin.Serve(p.serveConfig(offer))
	close(over)
	wg.Wait()
	parent.close()
	if err := errors.Join(offer.finish(), offer.release()); err != nil {
		Fatal(fmt.Errorf("end: %w", err))
	}
	os.Exit(0)
}

// setUp reads the configuration and makes the implementation.
func (p *Plugin) setUp() error {
	if p.Config != nil {
		if err := Config(p.Config); err != nil {
			return err
		}
	}
	if p.Setup == nil {
		return nil
	}
	return p.Setup(p)
}

// versions returns the plugin for each version of the protocol that it supports.
func (p Plugin) versions(register func(*grpc.Server)) map[int]plugin.PluginSet {
	sets := map[int]plugin.PluginSet{}
	for _, v := range handshake.Versions() {
		sets[v] = plugin.PluginSet{p.Kind: offered{register: register}}
	}
	return sets
}

// callWorkers is the number of goroutines that are kept for calls. Further calls get new ones, whose stacks must grow.
const callWorkers = 16

func (p Plugin) serveConfig(offer *served) *plugin.ServeConfig {
	return &plugin.ServeConfig{
		HandshakeConfig: plugin.HandshakeConfig{
			MagicCookieKey: handshake.CookieKey, MagicCookieValue: handshake.CookieValue,
		},
		VersionedPlugins: p.versions(offer.register),
		GRPCServer: func(opts []grpc.ServerOption) *grpc.Server {
			return grpc.NewServer(append(opts,
				grpc.NumStreamWorkers(callWorkers),
				grpc.MaxRecvMsgSize(handshake.MessageBytesMax),
				grpc.MaxSendMsgSize(handshake.MessageBytesMax),
				grpc.StaticStreamWindowSize(handshake.WindowBytes), grpc.StaticConnWindowSize(handshake.WindowBytes),
				grpc.ChainUnaryInterceptor(p.introduce, offer.announceEnd))...)
		},
		Logger: hclog.New(&hclog.LoggerOptions{Level: hclog.Warn, Output: rawStderr{}, JSONFormat: true}),
	}
}

// introduce adds the plugin's description to the header of health answers.
func (p Plugin) introduce(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	if info.FullMethod == healthMethod {
		md := grpcmetadata.Pairs(handshake.HeaderKind, p.Kind, handshake.HeaderName, p.Name, handshake.HeaderVersion, p.Version)
		if err := grpc.SetHeader(ctx, md); err != nil {
			return nil, err
		}
	}
	return handler(ctx, req)
}

const healthMethod = "/grpc.health.v1.Health/Check"

// offered is a plugin as go-plugin takes it.
type offered struct {
	plugin.NetRPCUnsupportedPlugin
	register func(*grpc.Server)
}

var _ plugin.GRPCPlugin = offered{}

// GRPCServer registers the implementation.
func (o offered) GRPCServer(_ *plugin.GRPCBroker, s *grpc.Server) error {
	o.register(s)
	return nil
}

// GRPCClient is the host's side.
func (o offered) GRPCClient(context.Context, *plugin.GRPCBroker, *grpc.ClientConn) (any, error) {
	return nil, errors.New("a plugin is not a host")
}

// Config reads the plugin's configuration, a JSON object, into v, a pointer to a struct that holds the defaults.
// Unknown keys are errors, and so is anything after the object. Without a configuration v stays as it is. If v has a
// method Validate() error, that has the last word.
func Config(v any) error {
	if raw := os.Getenv(handshake.ConfigEnv); raw != "" {
		dec := json.NewDecoder(bytes.NewReader([]byte(raw)))
		dec.DisallowUnknownFields()
		if err := dec.Decode(v); err != nil {
			return fmt.Errorf("plugin configuration: %w", err)
		}
		if _, err := dec.Token(); !errors.Is(err, io.EOF) {
			return errors.New("plugin configuration: more than one JSON value")
		}
	}
	if c, ok := v.(interface{ Validate() error }); ok {
		if err := c.Validate(); err != nil {
			return fmt.Errorf("plugin configuration: %w", err)
		}
	}
	return nil
}

// DataDir returns the absolute path of the server's data directory. Storage, metadata, objects and auth plugins may keep
// files there, in a directory of their own. It is empty for other kinds.
func DataDir() string { return os.Getenv(handshake.DataEnv) }

// SocketDir returns a directory for the plugin's Unix sockets. Only the server's user can open it, and the host removes
// the sockets before each start.
func SocketDir() string { return os.Getenv(handshake.SocketDirEnv) }
