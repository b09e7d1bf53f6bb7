package login

import (
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
	"github.com/trunkline-mq/trunkline/server/test/harness/tokenclients"
)

var lifetime = flag.Duration("lifetime", time.Minute, "of the tokens in the cluster, whose clients run five times as long; at least 20s")

func (s *site) loseNothingWithShortTokens(t *testing.T) {
	c := testcluster.Start(t, testcluster.Options{
		Quorum: true, Direct: true, Kafka: true, Session: 10 * time.Second, LagMax: 10 * time.Second, Config: s.files["trunkline.yaml"],
	})
	admin := s.keycloak.adminConsole(t, c.Brokers[0].Address)
	run(t, admin, "printenv TRUNKLINE_PASSWORD | trunkline user add root --admin --password-file -")
	c.SetLogin("root", adminPassword)
	run(t, admin, "trunkline user add shop --identity corp:sub="+run(t, s.admin, "cat subject.txt"))
	prepareForClients(t, admin, "3")
	c.WaitReplicated()
	run(t, admin, fmt.Sprint("kcadm.sh update realms/corp -s accessTokenLifespan=", int(lifetime.Seconds())))
	oldKey := run(t, admin, "kcadm.sh get components -r corp -q name=rsa-generated --fields id --format csv --noquotes")

	var kafka, addresses []string
	for _, b := range c.Brokers {
		kafka = append(kafka, b.Kafka)
		addresses = append(addresses, b.Address)
	}
	options := s.clientOptions(strings.Join(kafka, ","), strings.Join(addresses, ","))
	var clients []*tokenclients.Run
	for _, name := range tokenclients.Names {
		clients = append(clients, tokenclients.Start(t, name, options))
	}
	workForOneLifetime := func(phase string) {
		t.Log(time.Now().Format(time.TimeOnly), phase)
		for end := time.Now().Add(*lifetime); time.Now().Before(end); {
			for _, client := range clients {
				client.AwaitMore(10)
			}
		}
	}
	tokenHeader := func() string {
		token, err := options.TokenFunc()(t.Context())
		check(t, err)
		return strings.Split(token, ".")[0]
	}
	workForOneLifetime("with the first key")

	before := tokenHeader()
	run(t, admin, `kcadm.sh create components -r corp -s name=next -s providerId=rsa-generated \
		-s providerType=org.keycloak.keys.KeyProvider -s 'config.priority=["200"]'`)
	harness.Eventually(t, "Keycloak signs with the new key", func() bool { return tokenHeader() != before })
	workForOneLifetime("with both keys")

	victim := c.Broker(c.WaitInSync(tokenclients.NATS)[0].Leader)
	victim.Kill()
	workForOneLifetime("without a broker")

	run(t, admin, "kcadm.sh delete -r corp components/"+oldKey)
	victim.Start()
	workForOneLifetime("without the first key, and with the restarted broker")

	c.WaitReplicated()
	workForOneLifetime("with all replicas")
	for _, client := range clients {
		client.Finish()
	}
	for _, b := range c.Brokers {
		expectNoToken(t, b.Log())
	}
}
