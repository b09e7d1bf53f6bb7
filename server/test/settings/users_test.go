package settings

import (
	"maps"
	"math"
	"net/http"
	"reflect"
	"strings"
	"testing"

	"github.com/nats-io/nkeys"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

// userOptions lists the options of a user. A field of the request that is missing in the table appears with its own name.
func userOptions(*server) (all []string) {
	options := map[string][]string{
		"Name": nil, "Add": nil, "Admin": {"admin"}, "Token": {"token"}, "Password": {"password"}, "NKey": {"nkey"}, "Certificate": {"certificate"},
		"BytesIn": {"bytes_in"}, "BytesOut": {"bytes_out"}, "Connections": {"connections"}, "Identities": {"identity", "add_identity", "remove_identity"},
	}
	for field := range reflect.TypeFor[request.PutUser]().Fields() {
		names, isKnown := options[field.Name]
		if !isKnown && !field.Anonymous {
			names = []string{field.Name}
		}
		all = append(all, names...)
	}
	return all
}

func newNKey(t *testing.T) string {
	pair, err := nkeys.CreateUser()
	scenario.Must(t, err)
	key, err := pair.PublicKey()
	scenario.Must(t, err)
	return key
}

func userTrials(t *testing.T) map[string]trial {
	secrets := try("", "NAME", "NAME%20é%00", "NAME%FF", "NAME%", "NAME"+strings.Repeat("x", 508), strings.Repeat("x", 513))
	identities := try("", "idp:sub=NAME", "idp:group=NAME%2Cé", "idp:sub=NAME%FF", "idp:sub=", "other:sub=NAME", "idp:sub=NAME"+strings.Repeat("x", 508),
		"idp:sub="+strings.Repeat("x", 513))
	return map[string]trial{
		"admin":           try(true, false, "", "maybe"),
		"token":           try(true, false, "", "maybe"),
		"password":        secrets,
		"certificate":     secrets,
		"nkey":            try("", newNKey(t), strings.ToLower(newNKey(t)), newNKey(t)[:55], "U"+strings.Repeat("A", 55)),
		"bytes_in":        sizes(1023, "1KiB"),
		"bytes_out":       sizes(1023, "1KiB"),
		"connections":     numbers(),
		"identity":        identities,
		"add_identity":    identities,
		"remove_identity": identities.with(object{"identity": "idp:sub=NAME"}),
	}
}

func TestUserSettingsLast(t *testing.T) {
	text := suite{
		known:  userOptions,
		trials: userTrials(t),
		create: func(s *server, name string, set object) error { return s.command("USER ADD "+name, set) },
		alter:  func(s *server, name string, set object) error { return s.command("USER ALTER "+name, set) },
		read:   readUser,
		applied: func(st state, key string, given any) any {
			if key == "certificate" && strings.Contains(given.(string), "%") { // the text protocol decodes it
				return nil
			}
			return at(st["info"], key)
		},
	}
	t.Run("text", text.run)
	web := text
	send := func(method string) func(*server, string, object) error {
		return func(s *server, name string, set object) error {
			body := object{}
			maps.Copy(body, set)
			return s.http(method, "users", name, body)
		}
	}
	web.create = send(http.MethodPost)
	web.alter = send(http.MethodPatch)
	t.Run("HTTP", web.run)
}

func TestKafkaUserSettingsLast(t *testing.T) {
	// Kafka has no request that creates a user, so the first change does that.
	change := func(s *server, name string, set object) error {
		var r kmsg.Request = kafkaconn.SetQuota("user", name, "producer_byte_rate", 4096)
		for key, value := range set {
			if key == "iterations" {
				r = kafkaconn.SetPassword(name, password, int32(value.(int)))
			} else {
				r = kafkaconn.SetQuota("user", name, key, value.(float64))
			}
		}
		return s.askKafka(r)
	}
	rates := try(-1.0, 1023.0, 1024.0, 1024.5, float64(1<<62), float64(1<<63), math.MaxFloat64, math.Inf(1), math.NaN())
	suite{
		known:  func(*server) []string { return []string{"iterations", "producer_byte_rate", "consumer_byte_rate"} },
		trials: map[string]trial{"iterations": try(-1, 0, 4095, 4096, 16384, 16385), "producer_byte_rate": rates, "consumer_byte_rate": rates},
		create: change,
		alter:  change,
		read:   readUser,
	}.run(t)
}
