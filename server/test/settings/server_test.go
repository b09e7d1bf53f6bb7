package settings

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// All requests are sent with these credentials of the administrator.
const (
	admin    = "root"
	password = "a-long-password"
)

// server is a simulated server or cluster, with a connection for each protocol.
type server struct {
	t       *testing.T
	cluster *testcluster.Cluster
	broker  *testcluster.Broker
	reader  *testcluster.Conn
	nats    *nats.Conn
	kafka   *kafkaconn.Conn
}

// provider is an identity provider that accepts no token. The identities of users need it.
type provider struct{}

func (provider) Authenticate(context.Context, auth.Credentials) (auth.Identity, error) {
	return auth.Identity{}, errors.New("no token is valid")
}

func (provider) Providers(context.Context, bool) ([]auth.Provider, error) {
	return []auth.Provider{{Name: "idp", Issuer: "https://idp.example"}}, nil
}

func startServer(t *testing.T, inCluster bool) *server {
	o := testcluster.Options{Kafka: true, Bucket: membucket.New(), Alone: !inCluster, Auth: provider{}}
	s := &server{t: t, cluster: sim.Start(t, o)}
	s.broker = s.cluster.Brokers[0]
	scenario.Must(t, s.command("USER ADD "+admin, object{"admin": true, "password": password}))
	s.cluster.SetLogin(admin, password)
	s.connect()
	return s
}

func (s *server) connect() {
	var err error
	s.reader, err = s.broker.Dial()
	scenario.Must(s.t, err)
	s.t.Cleanup(s.reader.Close)
	s.nats = scenario.DialNATS(s.t, s.broker, nats.UserInfo(admin, password))
	nc, err := s.cluster.DialContext(s.t.Context(), "tcp", s.broker.Kafka)
	scenario.Must(s.t, err)
	s.kafka = kafkaconn.New(s.t, nc)
	scenario.Must(s.t, kerr.ErrorForCode(s.kafka.LogIn(admin, password)))
}

func (s *server) restart() {
	for _, b := range s.cluster.Brokers {
		if code := b.Stop(); code != 0 {
			s.t.Fatalf("broker %d has exited with %d", b.ID, code)
		}
	}
	s.cluster.StartAll()
	if len(s.cluster.Brokers) > 1 {
		s.cluster.WaitReplicated()
	}
	s.connect()
}

func (s *server) runCLI(args ...string) error {
	return scenario.RunBackupCommand(s.t, s.broker, admin+":"+password+"@"+s.broker.Address, args...)
}

// words returns settings in the form key=value.
func words(settings object) (all []string) {
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		all = append(all, fmt.Sprint(key, "=", settings[key]))
	}
	return all
}

// command sends a request of the text protocol. It uses a new connection, because a line that is too long ends it.
func (s *server) command(request string, settings object) error {
	name := request[strings.LastIndex(request, " ")+1:]
	answer := s.broker.Ask(named(strings.Join(append([]string{request}, words(settings)...), " "), name)).Line
	if strings.HasPrefix(answer, "+OK") || strings.HasPrefix(answer, "DATA") {
		return nil
	}
	return errors.New(answer)
}

// query returns the JSON of a response in the text protocol, or nil if the server responds with that error code.
func (s *server) query(request, missing string) object {
	var text json.RawMessage
	isMissing := false
	testcluster.Await(s.t, request, func() error { // a coordinator may still be loading
		err := s.reader.Query(request, &text)
		isMissing = err != nil && strings.Contains(err.Error(), "-ERR "+missing)
		if isMissing {
			return nil
		}
		return err
	})
	if isMissing {
		return nil
	}
	return s.decode(text)
}

// decode keeps all digits of large numbers.
func (s *server) decode(text []byte) (all object) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	scenario.Must(s.t, decoder.Decode(&all))
	return all
}

// http sends a request to a collection such as "topics". POST creates the thing with that name, and PATCH changes it.
func (s *server) http(method, collection, name string, body object) error {
	address := "http://" + s.broker.HTTP + "/v1/" + collection
	body = maps.Clone(body)
	if method == http.MethodPost {
		body["name"] = name
	} else {
		address += "/" + url.PathEscape(name)
	}
	request, err := http.NewRequestWithContext(s.t.Context(), method, address, strings.NewReader(named(string(encode(body)), name)))
	scenario.Must(s.t, err)
	request.SetBasicAuth(admin, password)
	response, err := s.broker.HTTPClient().Do(request)
	scenario.Must(s.t, err)
	defer func() { _ = response.Body.Close() }()
	text, err := io.ReadAll(response.Body)
	scenario.Must(s.t, err)
	if response.StatusCode >= http.StatusBadRequest {
		return errors.New(string(text))
	}
	return nil
}

// jetStream returns the response to a request of the JetStream API, or its refusal.
func (s *server) jetStream(subject string, body object) (object, error) {
	var payload []byte
	if body != nil {
		payload = []byte(named(string(encode(body)), subject[strings.LastIndex(subject, ".")+1:]))
	}
	m, err := s.nats.Request("$JS.API."+subject, payload, harness.Patience)
	scenario.Must(s.t, err)
	response := s.decode(m.Data)
	if response["error"] != nil {
		return nil, fmt.Errorf("%v", response["error"])
	}
	return response, nil
}

func (s *server) askKafka(request kmsg.Request) error {
	return kerr.ErrorForCode(kafkaconn.Code(s.kafka.Ask(request)))
}

func (s *server) kafkaConfigs(kind kmsg.ConfigResourceType, name string) object {
	all := object{}
	for _, c := range s.kafka.Ask(kafkaconn.DescribeConfigs(kind, name)).(*kmsg.DescribeConfigsResponse).Resources[0].Configs {
		all[c.Name] = nil
		if c.Value != nil {
			all[c.Name] = *c.Value
		}
	}
	return all
}

// add stores the fields of a response, if there is a response.
func (st state) add(response object, fields ...string) {
	for _, field := range fields {
		if value := response[field]; value != nil {
			st[field] = value
		}
	}
}

// readTopic returns the state of a topic in all protocols.
func readTopic(s *server, name string) state {
	st := state{}
	st.add(s.query("TOPIC INFO "+name, "UNKNOWN_TOPIC"), "settings", "partitioner", "storage", "partitions")
	if partitions, ok := st["partitions"].([]any); ok {
		st["partitions"] = len(partitions)
		st["kafka"] = s.kafkaConfigs(kmsg.ConfigResourceTypeTopic, name)
	}
	info, _ := s.jetStream("STREAM.INFO."+name, nil) // after a refusal, the state lacks this part
	st.add(info, "config")
	return st
}

// readGroup returns the state of a group in all protocols. A group that is stored but not served blocks its name, and
// fails the backup.
func readGroup(s *server, name string) state {
	st := state{}
	st.add(s.query("GROUP INFO "+name, "UNKNOWN_GROUP"), "settings")
	if len(st) > 0 {
		st["kafka"] = s.kafkaConfigs(kmsg.ConfigResourceTypeGroupConfig, name)
	}
	if stream, consumer, ok := strings.Cut(name, ":"); ok {
		info, _ := s.jetStream("CONSUMER.INFO."+stream+"."+consumer, nil) // after a refusal, the state lacks this part
		st.add(info, "config")
	}
	return st
}

// readUser returns the stored form of a user, with the verifiers of the credentials.
func readUser(s *server, name string) state {
	st := state{}
	if info := s.query("USER INFO "+name, "UNKNOWN_USER"); info != nil {
		st["info"] = info
	}
	for _, user := range s.query("BACKUP LIST", "none")["users"].([]any) {
		if at(user, "name") == name {
			st["stored"] = user
		}
	}
	return st
}
