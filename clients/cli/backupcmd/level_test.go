package backupcmd

import (
	"encoding/json"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/request/backup"
)

func TestSharedRulesAndKafkaSettingsNeedLevel8(t *testing.T) {
	for from, want := range map[*run]bool{
		{Users: []json.RawMessage{[]byte(`{"name":"*"}`)}}:                                  true,
		{Users: []json.RawMessage{[]byte(`[{"name":"*"}]`)}}:                                true,
		{Users: []json.RawMessage{[]byte(`[{"name":"a"}]`)}}:                                false,
		{Groups: []backup.Group{{Settings: map[string]string{"session_timeout": "1m"}}}}:    true,
		{Groups: []backup.Group{{Settings: map[string]string{"heartbeat_interval": "2s"}}}}: true,
		{Groups: []backup.Group{{Settings: map[string]string{"start": "latest"}}}}:          false,
	} {
		level, _ := new(restoring).neededLevel(from)
		if (level == backup.Level8) != want || (from.format() == formatLevel8) != want {
			t.Errorf("%s %+v: level %d and format %d", from.Users, from.Groups, level, from.format())
		}
	}
}

func TestUserWithBackupRuleNeedsLevel9(t *testing.T) {
	from := &run{Users: []json.RawMessage{[]byte(`{"name":"*"}`), []byte(`[9,{"name":"a"}]`)}}
	if level, _ := new(restoring).neededLevel(from); level != backup.Level9 || from.format() != formatLevel9 {
		t.Errorf("level %d and format %d", level, from.format())
	}
}
