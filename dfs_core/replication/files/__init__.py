"""Operations on files: uploading, downloading, copying and removing versions."""
