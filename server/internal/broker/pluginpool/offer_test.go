package pluginpool

import "testing"

func TestRestartThatEndsDuringAReloadDoesNotBringTheOldConfigurationBack(t *testing.T) {
	id, pins := pluginID{KindPartitioner, "own"}, []string{"pin"}
	all := thirdParty{accepted: make(map[pluginID]ThirdPartyPlugin)}
	all.config = ThirdParty{Dir: t.TempDir(), Named: map[string]map[string]ThirdPartyPlugin{id.kind: {id.name: {SHA256: pins, Config: []byte("new")}}}}
	wantNext := func(want string) {
		t.Helper()
		if _, p, _ := all.open(id); string(p.Config) != want { // the file is missing
			t.Errorf("the next start gets %q, want %q", p.Config, want)
		}
	}

	end := all.offer(id)
	all.up(id, running{config: ThirdPartyPlugin{SHA256: pins, Config: []byte("old")}})
	wantNext("new")
	end()
	wantNext("old")
}
