"""Stage 4: the memo's headline, sentences, tables and chart."""
