package program

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/clients/internal/scripted"
)

func TestForcedElectionNamesTheSilentBrokers(t *testing.T) {
	at := scripted.Start(t, named+"> CLUSTER ELECT one/0 unclean=true force=true\n"+data(`{"topic":"one","leader":2,"silent":[3]}`))
	got := runWith(t, t.Context(), nil, "cluster", "elect", "--unclean", "one/0", "--force", "-s", at)
	if got.code != 0 || !strings.Contains(got.out, "have not described their replicas: 3") {
		t.Errorf("got %+v", got)
	}
}
