package etcd

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math"
	"os"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	grpcmeta "google.golang.org/grpc/metadata"
)

// WindowBytes is the size of gRPC's flow control windows. Without a fixed size, each message causes a ping that measures the link.
const WindowBytes = 4 << 20

// member is a connection to one server of etcd. Only term changes after dial.
//
// Its calls fail at once without a connection, and are not repeated. The defaults of etcd's client would hide why a
// server cannot be reached, and could apply a transaction twice.
type member struct {
	address string
	prefix  string
	term    atomic.Uint64 // of etcd's leader, as last seen
	client  *clientv3.Client
	conn    *grpc.ClientConn
	kv      clientv3.KV
	tls     *tls.Config // nil: no TLS
	token   string      // empty: etcd needs none
	isOpen  bool        // a user is configured, but etcd checks none
}

// readTLS returns nil if the options name no files.
func (o *Options) readTLS() (*tls.Config, error) {
	if o.CAFile == "" && o.CertFile == "" {
		return nil, nil
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if o.CAFile != "" {
		text, err := o.readPEM(o.CAFile)
		if err != nil {
			return nil, fmt.Errorf("read etcd.ca_file: %w", err)
		}
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM(text) {
			return nil, fmt.Errorf("etcd.ca_file %s has no certificate in the PEM format", o.CAFile)
		}
	}
	if o.CertFile != "" {
		cert, certErr := o.readPEM(o.CertFile)
		key, keyErr := o.readKey()
		pair, err := tls.X509KeyPair(cert, key)
		if err := cmp.Or(certErr, keyErr, err); err != nil {
			return nil, fmt.Errorf("read etcd.cert_file and etcd.key_file: %w", err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}

func (o *Options) readKey() ([]byte, error) {
	if o.Key != "" {
		return []byte(o.Key), nil
	}
	return o.readPEM(o.KeyFile)
}

// readPEM removes byte order marks, which OpenSSL ignores.
func (o *Options) readPEM(path string) ([]byte, error) {
	read := o.ReadFile
	if read == nil {
		read = os.ReadFile
	}
	text, err := read(path)
	return bytes.ReplaceAll(text, []byte("\ufeff"), nil), err
}

// dial returns a connection to a server that has just answered a linearizable read.
func (o *Options) dial(ctx context.Context, address string) (_ *member, err error) {
	m := &member{address: address, prefix: o.Prefix}
	if m.tls, err = o.readTLS(); err != nil {
		return nil, err
	}
	options := []grpc.DialOption{
		grpc.WithNoProxy(), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)),
		grpc.WithStaticStreamWindowSize(WindowBytes), grpc.WithStaticConnWindowSize(WindowBytes),
	}
	if o.Transport != nil {
		options = append(options, grpc.WithContextDialer(o.Transport.Dial))
	}
	m.client, err = clientv3.New(clientv3.Config{Endpoints: []string{address}, TLS: m.tls, Logger: zap.NewNop(), MaxUnaryRetries: 1, DialOptions: options})
	if err != nil {
		return nil, err
	}
	m.conn = m.client.ActiveConnection()
	m.kv = clientv3.NewKVFromKVClient(pb.NewKVClient(m.conn), nil)
	if o.User != "" { // the client itself would log in again for each stream, and so for each renewal
		var resp *pb.AuthenticateResponse
		resp, err = pb.NewAuthClient(m.conn).Authenticate(m.context(ctx), &pb.AuthenticateRequest{Name: o.User, Password: o.Password})
		if m.token = resp.GetToken(); is(err, rpctypes.ErrAuthNotEnabled) {
			err, m.isOpen = nil, true
		}
	}
	if err == nil {
		err = m.awaitLeader(ctx)
	}
	if err != nil {
		m.close()
		return nil, err
	}
	return m, nil
}

// context prepares a call. A server without a leader refuses it.
func (m *member) context(ctx context.Context) context.Context {
	if m.token != "" {
		ctx = grpcmeta.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, m.token)
	}
	return clientv3.WithRequireLeader(ctx)
}

// probe returns nil if the server reaches a majority.
func (m *member) probe(ctx context.Context) error {
	resp, err := m.kv.Get(m.context(ctx), m.prefix+"/", clientv3.WithCountOnly())
	if err == nil {
		m.term.Store(resp.Header.GetRaftTerm())
	}
	return err
}

// awaitLeader repeats the probe during an election. Otherwise a search would be left with only the server that hangs.
func (m *member) awaitLeader(ctx context.Context) error {
	for {
		err := m.probe(ctx)
		if !is(err, rpctypes.ErrNoLeader, rpctypes.ErrLeaderChanged) || !sleep(ctx, 2*retryPause) {
			return err
		}
	}
}

// close ends all calls on the connection.
func (m *member) close() { _ = m.client.Close() } // nothing is buffered

// is reports whether err is one of some errors of etcd.
func is(err error, some ...error) bool {
	err = rpctypes.Error(err)
	for _, one := range some {
		if errors.Is(err, one) {
			return true
		}
	}
	return false
}
