package phrase

import (
	"fmt"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

func TestErrorShortensAnAbsurdInput(t *testing.T) {
	text := Error(fmt.Errorf("the name %q is too long", strings.Repeat("ü", 1<<20)))
	require.Less(t, len(text), 3*errorEndBytes)
	require.True(t, utf8.ValidString(text))
	require.Regexp(t, `^the name "ü+ \.\.\. ü+" is too long$`, text)
}
