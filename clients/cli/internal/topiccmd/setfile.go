package topiccmd

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/internal/system/smallfile"
)

func declareSetFile(cmd *cobra.Command, files *[]string) {
	cmd.Flags().StringArrayVar(files, "set-file", nil, "a setting of the partitioner with the text of a file, `partitioner.NAME=FILE`; repeatable")
}

// readSettings parses the values of --set and --set-file.
func readSettings(list, files []string) (map[string]string, error) {
	for _, pair := range files {
		key, path, _ := strings.Cut(pair, "=")
		if !strings.HasPrefix(key, partitioning.Prefix) || path == "" {
			return nil, fmt.Errorf("--set-file %q is not partitioner.NAME=FILE", pair)
		}
		text, err := readText(path)
		if err != nil {
			return nil, fmt.Errorf("--set-file: %w", err)
		}
		list = append(list, key+"="+text)
	}
	return shell.ReadSettings(list)
}

// readText returns the text of a file without a byte order mark, and with LF as its line ends. A single short line
// loses its end, which echo and editors add.
func readText(path string) (string, error) {
	data, err := smallfile.Read(path)
	if errors.Is(err, smallfile.ErrTooLarge) {
		return "", fmt.Errorf("%s has more than 256 KiB, which is the limit for the settings of a partitioner", path)
	}
	if err != nil {
		return "", err
	}
	data, _, _ = transform.Bytes(unicode.BOMOverride(transform.Nop), data) // it replaces broken UTF-16, and never fails
	text := strings.ReplaceAll(string(data), "\r\n", "\n")
	if len(text) <= partitioning.ListedBytesMax && strings.Count(text, "\n") == 1 {
		text = strings.TrimSuffix(text, "\n")
	}
	if text == "" {
		return "", fmt.Errorf("%s is empty; to remove the setting, use --set with an empty value", path)
	}
	return text, nil
}
